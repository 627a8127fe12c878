package feed

import (
	"fmt"
	"slices"

	"github.com/go-nearside/nearside/internal/feedhook"
	"github.com/go-nearside/nearside/internal/hook"
)

// This file has what package tables needs beyond the public API.

// feedHook is embedded in Feed; see package hook.
type feedHook = hook.Field[feedhook.Feed]

// inside implements feedhook.Feed.
type inside struct{ feed *Feed }

func (h inside) Declare(table string, d feedhook.Declaration) {
	h.feed.mu.Lock()
	defer h.feed.mu.Unlock()
	if len(h.feed.errs) > 0 { // a rule was refused, so the feed does not run
		return
	}
	rules := h.feed.rules[table]
	rules[len(rules)-1].declaration = d
}

func (h inside) Origin() feedhook.Origin {
	if origin := h.feed.origin.Load(); origin != nil {
		return *origin
	}
	return ""
}

// initOrigin sets the origin, unless Sync does.
func (f *Feed) initOrigin() {
	switch source := f.source.(type) {
	case Log:
	case feedhook.Identified:
		f.setOrigin(string(source.Origin()))
	default:
		f.setOrigin("")
	}
}

func (f *Feed) setOrigin(ofSource string) {
	f.origin.Store(new(feedhook.Origin(fmt.Sprintf("%q %q", f.config.Name, ofSource))))
}

// maxDeclaredTags is the number of distinct tags after which a batch invalidates all entries of a declaration instead. Far more
// would displace the tags of other tables from Redis, which invalidates those too.
const maxDeclaredTags = 10_000

// maxTagsInAll has the same effect for the tags of all rules together.
const maxTagsInAll = maxKeys / 2

// addTags adds the tags that a rule has returned for a row.
func (b *Batch) addTags(r *rule, tags []string) {
	set := b.of(r).(*dropSet[string])
	before := set.size()
	set.add(tags...)
	if r.declaration == nil {
		return
	}
	r.declaration.NoteTags(tags)
	b.setDeclared(r, b.declared[r]+set.size()-before)
	tooMany := b.declared[r] >= maxDeclaredTags || set.size() >= maxTagsInAll
	if tooMany {
		b.addAll(r)
		b.recordWhole(r, flushCause{target: r.scope(), why: "too many rows changed in one transaction"}, nil)
	}
}

func (b *Batch) setDeclared(r *rule, tags int) {
	if b.declared == nil {
		b.declared = map[*rule]int{}
	}
	b.declared[r] = tags
}

// addAll invalidates every entry that a rule covers. It reports whether the batch did not do so already.
func (b *Batch) addAll(r *rule) (first bool) {
	if r.declaration == nil {
		return b.of(r).addAll()
	}
	first = !b.hasAll(r)
	b.setDeclared(r, maxDeclaredTags)
	b.of(r).(*dropSet[string]).add(r.declaration.AllTags()...)
	return first
}

// recordWhole records the cause of a call of addAll. Several declarations of one table count as one.
func (b *Batch) recordWhole(r *rule, cause flushCause, err error) {
	if r.declaration != nil {
		if slices.Contains(b.causes, cause) {
			return
		}
		b.causes = append(b.causes, cause)
	}
	b.feed.wholeInvalidated(cause, err, "table", r.table)
}

// hasAll reports whether the batch invalidates every entry that a rule covers.
func (b *Batch) hasAll(r *rule) bool {
	d, known := b.drops[r.to]
	wholeTarget := known && d.isAll()
	wholeDeclaration := b.declared[r] >= maxDeclaredTags
	return wholeTarget || wholeDeclaration
}

// scope names the entries that addAll invalidates.
func (r *rule) scope() string {
	if r.declaration != nil {
		return "the results that depend on " + r.table
	}
	return r.name
}
