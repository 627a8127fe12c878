package inspect

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/codec"
)

// failure and dropped are the responses to a failed request and a successful POST.
type (
	failure struct {
		Error string `json:"error"`
	}
	dropped struct {
		Dropped string `json:"dropped"`
		Cache   string `json:"cache,omitempty"`
		Key     string `json:"key,omitempty"`
	}
)

// overview is the content of the start page.
type overview struct {
	Namespace string            `json:"namespace"`
	Process   string            `json:"process"`
	Findings  []cache.Finding   `json:"findings"`
	Redis     string            `json:"redis"`
	Bus       string            `json:"bus"`
	Loads     string            `json:"loads"`
	Errors    map[string]uint64 `json:"redis_errors"`
	Caches    []cacheRow        `json:"caches"`
}

func (h *handler) overview(ctx context.Context) overview {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	found := h.client.Check(ctx)
	s := h.client.Stats()
	config := h.client.Config()
	out := overview{
		Namespace: config.Namespace, Process: process(), Findings: append([]cache.Finding{}, found...), Errors: s.RedisErrors, Redis: "in use", Bus: "disabled; invalidations from other processes are not received",
		Loads: fmt.Sprintf("%d of %d running, %d waiting, %d rejected", s.LoadsRunning, config.MaxLoads, s.LoadsWaiting, s.Overloaded),
	}
	if s.OpenBreakers > 0 {
		out.Redis = fmt.Sprintf("bypassed for failing nodes; circuit breakers open: %d", s.OpenBreakers)
	}
	if h.client.Local() {
		out.Redis = "not configured (OpenLocal)"
		out.Bus = "not needed"
	}
	if bus := h.client.Bus(); bus != nil {
		health := bus.Health()
		out.Bus = fmt.Sprintf("connected, latency %v", health.Lag.Round(10*time.Microsecond))
		if !health.Live {
			out.Bus = "disconnected; invalidations are not being received" // a finding gives the reason
		}
	}
	for _, c := range h.client.Caches() {
		out.Caches = append(out.Caches, rowOf(c))
	}
	return out
}

// cacheRow is a row of the overview table.
type cacheRow struct {
	Name     string  `json:"name"`
	HitRatio float64 `json:"hit_ratio"` // the share of requested keys that needed no load
	Local    uint64  `json:"answered_locally"`
	Redis    uint64  `json:"answered_by_redis"`
	Loads    uint64  `json:"loads"`
	Failed   uint64  `json:"failed_loads"`
	Stale    uint64  `json:"stale_answers"`
	Pending  int     `json:"pending_deletes"`
	Bytes    int64   `json:"local_bytes"`
	TTL      string  `json:"ttl"`

	Mode  cache.Mode `json:"mode"`
	Audit *auditView `json:"audit,omitempty"` // nil if the cache has never been set up for audits
}

// auditView has the results of a cache's audits.
type auditView struct {
	Matches      uint64           `json:"matches"`
	Mismatches   uint64           `json:"mismatches"`
	Inconclusive uint64           `json:"inconclusive"`
	Skipped      uint64           `json:"skipped"`
	Recent       []cache.Mismatch `json:"recent_mismatches,omitempty"`
}

func rowOf(c cache.Untyped) cacheRow {
	s := c.Stats()
	p := c.Policy()
	row := cacheRow{
		Name: c.Name(), Local: s.LocalHits, Redis: s.RedisHits, Loads: s.Loads, Failed: s.LoadErrors, Stale: s.Stale, Pending: s.UnconfirmedKeys, Bytes: s.LocalBytes,
		TTL: p.TTL.String(), HitRatio: s.HitRatio(), Mode: c.Mode(),
	}
	if p.AuditRate > 0 || row.Mode == cache.ModeShadow || s.AuditLoads > 0 {
		row.Audit = &auditView{s.AuditMatches, s.AuditMismatches, s.AuditsInconclusive, s.AuditsSkipped, c.Mismatches()}
	}
	return row
}

// cacheView is the content of a cache's page.
type cacheView struct {
	cacheRow
	Policy map[string]string `json:"policy"`
	Stats  cache.Stats       `json:"stats"`
}

// keyView is the content of a key's page.
type keyView struct {
	Cache    string    `json:"cache"`
	Key      string    `json:"key"`
	RedisKey string    `json:"redis_key"`
	Says     []string  `json:"says"` // the result of explain
	Local    entryView `json:"this_process"`
	Redis    entryView `json:"redis"`
}

// entryView is a key's state in one tier.
type entryView struct {
	What     string          `json:"what"`
	Age      string          `json:"age,omitempty"`
	FreshFor string          `json:"fresh_for,omitempty"`
	StaleFor string          `json:"stale_for,omitempty"`
	Version  uint64          `json:"version,omitempty"`
	Tags     int             `json:"tags,omitempty"`
	Bytes    int             `json:"bytes,omitempty"`
	Value    json.RawMessage `json:"value,omitempty"`

	Dependencies []dependencyView `json:"dependencies,omitempty"`
}

// dependencyView is an entry that another one was built from.
type dependencyView struct {
	Cache   string `json:"cache"`
	Key     string `json:"key"`
	Current bool   `json:"current"`
}

func (h *handler) key(ctx context.Context, c cache.Untyped, key string) (any, error) {
	state := c.Look(ctx, key)
	if errors.Is(state.Error, cache.ErrBadKey) {
		return nil, state.Error
	}
	if c.Policy().LocalOnly { // other goroutines may be changing a live object
		state.Local.Value = fmt.Sprintf("a live %T", state.Local.Value)
	}
	out := keyView{
		Cache: c.Name(), Key: publicKey(c, key, &state), RedisKey: state.RedisKey, Says: explain(&state, c.Policy().Authoritative, h.client.Local()),
		Local: h.entry(&state.Local), Redis: h.entry(&state.Redis),
	}
	if mode := c.Mode(); mode != cache.ModeOn {
		out.Says[0] = fmt.Sprintf("Get calls the loader because the mode of the cache is %s.", mode)
	}
	if state.Error != nil {
		out.Redis.What = "unknown"
	}
	return out, nil
}

// publicKey returns a key as the page may show it, which is its digest if the cache hashes keys.
func publicKey(c cache.Untyped, key string, state *cache.KeyState) string {
	if c.Policy().HashKeys {
		return keys.DigestIn(state.RedisKey)
	}
	return key
}

func (h *handler) entry(e *cache.EntryState) entryView {
	out := entryView{What: e.What, Bytes: e.Bytes, Version: e.Version, Tags: e.Tags}
	for _, d := range e.Dependencies() {
		out.Dependencies = append(out.Dependencies, dependencyView(d))
	}
	switch {
	case e.What == "":
		out.What = "nothing"
	case e.NotFound:
		out.What = "a negative entry (row not found)"
	}
	if e.Usable && e.Timed {
		out.Age = span(e.Age)
		out.FreshFor = span(e.FreshFor)
		if e.StaleFor > e.FreshFor {
			out.StaleFor = span(e.StaleFor)
		}
	}
	if e.Usable && !e.NotFound && h.options.Values {
		out.Value = valueJSON(e.Value)
	}
	return out
}

// valueJSON returns the JSON of a value, or a JSON string that explains why there is none.
func valueJSON(value any) (text json.RawMessage) {
	err := codec.Call(func() (err error) {
		text, err = json.Marshal(value)
		return err
	})
	if err != nil {
		text, _ = json.Marshal("no JSON: " + err.Error())
	}
	return text
}

// span formats a remaining duration, or returns "" if it has passed.
func span(d time.Duration) string {
	switch {
	case d <= 0:
		return ""
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	}
	return d.Round(time.Second / 10).String()
}

// clockSkew is the tolerated difference between the ages of one value in the two tiers.
const clockSkew = 100 * time.Millisecond

// explain predicts the next Get and lists anomalies.
func explain(s *cache.KeyState, authoritative, withoutRedis bool) (says []string) {
	fresh := func(e *cache.EntryState) bool { return e.Usable && (!e.Timed || e.FreshFor > 0) }
	switch {
	case fresh(&s.Local):
		text := fmt.Sprintf("Get is served from the local tier for another %s", span(s.Local.FreshFor))
		if fresh(&s.Redis) && s.Redis.FreshFor > s.Local.FreshFor {
			text += fmt.Sprintf(", then from Redis, where the entry expires in %s", span(s.Redis.FreshFor))
		}
		says = append(says, text+".")
	case authoritative && (s.Error != nil || s.DeletePending):
		says = append(says, "Get returns ErrUnavailable.")
	case authoritative && !fresh(&s.Redis):
		says = append(says, "Get returns ErrNotCached.")
	case s.Error != nil:
		says = append(says, fmt.Sprintf("Get calls the loader because Redis is unavailable (%v).", s.Error))
	case s.DeletePending:
		says = append(says, "Get calls the loader because a delete of this key is unconfirmed and is being retried.")
	case fresh(&s.Redis):
		says = append(says, "Get is served from Redis.")
	case s.Redis.Usable && s.Redis.StaleFor > 0:
		says = append(says, "Get calls the loader and returns the stale value if the loader fails.")
	default:
		says = append(says, "Get calls the loader.")
	}
	switch {
	case s.LoadingHere:
		says = append(says, "This process is loading the key or waiting for another process to load it.")
	case s.LoadingElsewhere:
		says = append(says, "Another process is loading the key.")
	}
	if s.Writing {
		says = append(says, "An Update of the key is in progress.")
	}
	if fresh(&s.Local) && s.Redis.Usable && s.Redis.Timed && s.Local.Age > s.Redis.Age+clockSkew {
		says = append(says, "The local copy is older than the one in Redis. Check that the invalidation bus is connected.")
	}
	if fresh(&s.Local) && s.Error == nil && s.Redis.What == "" && !withoutRedis {
		says = append(says, "The key is not in Redis: it was deleted manually, evicted or never stored. DEL does not clear local tiers, so drop the key here.")
	}
	return says
}

// shownKey quotes a key that contains invisible characters, invalid UTF-8 or spaces that are easy to miss.
func shownKey(key string) string {
	if strings.TrimSpace(key) != key || strings.Contains(key, "  ") ||
		strings.ContainsFunc(key, func(r rune) bool { return !strconv.IsPrint(r) || r == '\uFFFD' }) {
		return fmt.Sprintf("%q", key)
	}
	return key
}
