package cache

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-nearside/nearside/internal/option"
)

// Mismatch is an entry that an audit has confirmed to differ from its source; see [Policy].AuditRate. It
// contains no values.
type Mismatch struct {
	Key  string       `json:"key"` // in its encoded form; see Untyped
	Kind MismatchKind `json:"kind"`
	// Fields has up to 32 paths that differ, such as ".Items[].Price", including those that Hooks.Equal
	// ignores. It is empty unless Kind is MismatchChanged, and with Policy.LocalOnly.
	Fields []string  `json:"fields,omitempty"`
	At     time.Time `json:"at"` // when it was confirmed
	// Invalidated is false with Policy.AuditReportOnly.
	Invalidated bool `json:"invalidated"`
}

// MismatchKind is the way in which an entry differs from its source.
type MismatchKind string

// The kinds of mismatch.
const (
	MismatchChanged  MismatchKind = "changed"  // the values differ
	MismatchInserted MismatchKind = "inserted" // the cache has "not found", but the loader returns a row
	MismatchDeleted  MismatchKind = "deleted"  // the cache has a value, but the loader finds no row
)

func (c *typedCache[K, V]) Mismatches() []Mismatch { return c.core.mismatches() }

func (c *core) mismatches() (all []Mismatch) {
	for _, m := range c.Auditor.Mismatches() {
		all = append(all, Mismatch{m.Key, MismatchKind(m.Kind), slices.Clone(m.Fields), m.At, m.Invalidated})
	}
	return all
}

const needsLoader = "requires a loader, because the function of a Fetch cannot be called again later"

const (
	defaultAuditLimit = 10
	defaultAuditDelay = 10 * time.Second
)

// applyAudit validates the audit options and sets their defaults. If none is set they stay zero, because programs that
// predate them may compare Cache.Policy with a literal.
func (p *Policy) applyAudit() error {
	if p.AuditRate == 0 && p.AuditLimit == 0 && p.AuditDelay == 0 {
		return nil
	}
	err := errors.Join(
		option.Count("Policy.AuditLimit", &p.AuditLimit, defaultAuditLimit, 1_000_000),
		option.Duration("Policy.AuditDelay", &p.AuditDelay, defaultAuditDelay, option.Range{Min: 10 * time.Millisecond, Max: time.Hour}),
	)
	switch {
	case p.AuditRate == 0 || p.AuditRate == Off:
		p.AuditRate = Off
	case !(p.AuditRate > 0 && p.AuditRate <= 1):
		err = errors.Join(err, option.Refuse("Policy.AuditRate", p.AuditRate, "must be a fraction up to 1, such as 0.001, or cache.Off"))
	case p.expiresBeforeAudit():
		err = errors.Join(err, option.Refuse("Policy.AuditDelay", p.AuditDelay, "must be shorter than TTL (or the LocalTTL of live objects) minus ReplicaLag, or entries expire before a mismatch is confirmed"))
	}
	return err
}

func (p *Policy) expiresBeforeAudit() bool {
	earliest := cmp.Or(p.AuditDelay, defaultAuditDelay) + max(0, p.ReplicaLag)
	return p.TTL <= earliest || p.LocalOnly && p.LocalTTL <= earliest
}

// minAuditFailures is the number of consecutive failed audits from which Check reports them.
const minAuditFailures = 5

// auditFindings returns the recent mismatches of a cache, and the reasons for which it could not find any.
func (c *core) auditFindings() (found []Finding) {
	if c.Auditor.Delegate() != nil {
		return nil
	}
	recent := c.Auditor.Mismatches()
	if len(recent) > 0 && time.Since(recent[0].At) < reportFailureFor {
		m := recent[0]
		what := fmt.Sprintf("had an entry that differs from its source: the row of key %q was %s", m.Key, m.Kind)
		if len(m.Fields) > 0 {
			what += " in " + strings.Join(m.Fields, ", ")
		}
		found = append(found, c.warning(what, "a write that is not invalidated leaves stale data until the TTL", m.Kind.Remedy()))
	}
	const blind = "missing invalidations go unnoticed"
	if c.mode() == ModeShadow && c.policy.expiresBeforeAudit() {
		found = append(found, c.warning("has entries that expire before an audit can confirm a mismatch", blind, "set Policy.AuditDelay well below the TTL"))
	} else if c.mode() == ModeShadow && !c.Auditor.CanCompare() {
		found = append(found, c.warning("cannot compare its live objects with the loader's", blind, "set Hooks.Equal"))
	} else if n, age := c.Auditor.Failures(); n >= minAuditFailures && age < reportFailureFor {
		found = append(found, c.warning(fmt.Sprintf("could not load or compare the rows of its last %d audits", n), blind,
			"check the database and the log; if the loader needs context values such as a tenant, set Hooks.BackgroundContext"))
	}
	return found
}
