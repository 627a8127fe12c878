package cache

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-nearside/nearside/internal/option"
)

// Authoritative returns a policy for data that exists only in the cache, such as shopping carts. ttl is the
// default lifetime and the limit for deadlines. It sets Policy.Authoritative, and also HashKeys because
// such keys are usually secret. Use [Granting] for sessions and one-time codes, and [Denying] for revoked
// tokens.
func Authoritative(ttl time.Duration) Policy {
	return Policy{TTL: ttl, Authoritative: true, HashKeys: true}
}

// Granting is [Authoritative] for values that grant access, such as login sessions and one-time codes; see
// [GrantsAccess].
func Granting(ttl time.Duration) Policy {
	p := Authoritative(ttl)
	p.Access = GrantsAccess
	return p
}

// Denying is [Authoritative] for values that deny access, such as revoked tokens; see [DeniesAccess].
func Denying(ttl time.Duration) Policy {
	p := Authoritative(ttl)
	p.Access = DeniesAccess
	return p
}

// Access is what the values of an authoritative cache mean.
type Access string

// The meanings.
const (
	// GrantsAccess is for sessions and one-time codes. If Redis has lost more removals than can be replayed, the
	// cache is emptied.
	GrantsAccess Access = "grants"
	// DeniesAccess is for revoked tokens and used nonces. The cache is never emptied, and a value that it cannot read
	// is ErrCodec instead of a miss. Once Redis has evicted keys, a miss is ErrUnavailable.
	DeniesAccess Access = "denies"
)

// UnmarshalText accepts the value or the name of a constant, in any case.
func (a *Access) UnmarshalText(text []byte) error {
	switch name := Access(strings.TrimSuffix(option.Fold(string(text)), "access")); {
	case len(text) == 0, name == GrantsAccess, name == DeniesAccess:
		*a = name
		return nil
	}
	return option.Refuse("Policy.Access", option.Quote(text), "must be grants or denies")
}

// applyAuthoritative sets the defaults of an authoritative cache, and rejects the options that contradict it.
func (p *Policy) applyAuthoritative() error {
	err := p.checkAuthoritativeOptions()
	if !p.Authoritative {
		return err
	}
	p.Jitter = cmp.Or(p.Jitter, Off)
	p.LocalTTL = cmp.Or(p.LocalTTL, Off)
	p.Fallback = cmp.Or(p.Fallback, FallbackError)

	options := []struct {
		name     string
		conflict bool
	}{
		{"Jitter", p.Jitter != Off},
		{"Fallback", p.Fallback != FallbackError},
		{"StaleTTL", p.StaleTTL > 0},
		{"RefreshAfter", p.RefreshAfter > 0},
		{"TrackDependencies", p.TrackDependencies},
		{"LocalOnly", p.LocalOnly},
	}
	for _, o := range options {
		if o.conflict {
			err = errors.Join(err, option.Refuse("Policy."+o.name, "set", "must be left unset with Policy.Authoritative"))
		}
	}
	return err
}

const maxWaitReplicas = 100

func (p *Policy) waits() bool { return p.WaitReplicas != 0 || p.WaitAOF }

// checkAuthoritativeOptions checks the options that only an authoritative cache has.
func (p *Policy) checkAuthoritativeOptions() error {
	const needsAuthoritative = "requires Policy.Authoritative"
	switch {
	case p.Access != "" && p.Access != GrantsAccess && p.Access != DeniesAccess:
		return option.Refuse("Policy.Access", option.Quote(p.Access), "must be cache.GrantsAccess, cache.DeniesAccess, or empty for neither")
	case p.WaitReplicas < 0 || p.WaitReplicas > maxWaitReplicas:
		return option.Refuse("Policy.WaitReplicas", p.WaitReplicas, fmt.Sprintf("must be from 0 to %d", maxWaitReplicas))
	case p.Authoritative:
		return nil
	case p.Access != "":
		return option.Refuse("Policy.Access", option.Quote(p.Access), needsAuthoritative)
	case p.WaitReplicas != 0:
		return option.Refuse("Policy.WaitReplicas", p.WaitReplicas, needsAuthoritative)
	case p.WaitAOF:
		return option.Refuse("Policy.WaitAOF", true, needsAuthoritative)
	}
	return nil
}
