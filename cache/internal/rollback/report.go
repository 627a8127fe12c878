package rollback

import (
	"fmt"
	"slices"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
)

const lossRemedy = "enable the append-only file, and check the replication lag"

// maxLoggedCaches limits the lines that one loss adds to the log.
const maxLoggedCaches = 10

// reportedLoss is the latest loss of an authoritative cache.
type reportedLoss struct {
	loss    *Loss
	earlier *Loss // applies again if loss is withdrawn; may be nil
}

// reportLoss logs the authoritative caches that may have lost changes, and keeps that for Check.
func (r *Repairer) reportLoss(loss *Loss, caches []*Cache) {
	affected := 0
	for _, cache := range caches {
		if !cache.engine.Kind.Authoritative || !cache.mayHaveLostChanges(loss) {
			continue
		}
		cache.lastLoss.Store(&reportedLoss{loss: loss, earlier: cache.currentLoss()})
		affected++
		if affected <= maxLoggedCaches {
			report := cache.describe(loss)
			cache.engine.Log.Error(fmt.Sprintf("nearside: %s: %s: %s", report.What, report.Why, report.Do))
		}
	}
	if affected > maxLoggedCaches {
		r.Client.Log.Error("nearside: further authoritative caches may have lost changes; Client.Check lists them", "caches", affected-maxLoggedCaches)
	}
}

// mayHaveLostChanges reports whether the data lacks a token of the last mark, or a change of this cache that came after it.
func (c *Cache) mayHaveLostChanges(loss *Loss) bool {
	if loss.Evidence != WentBack {
		return loss.Evidence == Emptied
	}
	return loss.ChangesFrom != Never || len(c.lostSinceMark(loss)) > 0
}

// lostSinceMark returns the tokens of the lost changes that the cache has heard of since the last mark.
func (c *Cache) lostSinceMark(loss *Loss) []servertime.Server {
	heard := c.engine.Tiers.Pending.LatestTokens(loss.LastMark(), loss.Asked)
	return slices.DeleteFunc(heard, loss.Has)
}

// currentLoss returns the last loss that was not withdrawn, or nil.
func (c *Cache) currentLoss() *Loss {
	reported := c.lastLoss.Load()
	switch {
	case reported == nil:
		return nil
	case reported.loss.Withdrawn():
		return reported.earlier
	}
	return reported.loss
}

// Report describes the loss of an authoritative cache, in the terms of a cache.Finding.
type Report struct{ What, Why, Do string }

// LatestLoss returns the last loss of an authoritative cache, until its values would have expired.
func (c *Cache) LatestLoss() (_ Report, ok bool) {
	loss := c.currentLoss()
	if loss == nil || time.Since(loss.End) > c.engine.Policy.TTL {
		return Report{}, false
	}
	return c.describe(loss), true
}

func (c *Cache) describe(loss *Loss) Report {
	format := func(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }
	interval := "before " + format(loss.End)
	if !loss.Start.IsZero() {
		interval = fmt.Sprintf("between %s and %s", format(loss.Start), format(loss.End))
	}

	what := "is authoritative, and a Redis primary has lost the changes that were made " + interval
	remedy := lossRemedy
	if loss.Evidence == Emptied {
		what = "is authoritative, and a Redis primary has lost or evicted the keys that were stored " + interval
		remedy = "set maxmemory-policy noeviction and appendonly yes"
	}
	why := "values that were stored then may be missing"
	switch {
	case c.engine.Kind.Denies:
		why += ", so what they denied may be allowed"
	case loss.Evidence == WentBack:
		why += ", and removed ones may have come back"
	}
	return Report{fmt.Sprintf("cache %q %s", c.engine.Name, what), why, "store them again if they matter; " + remedy}
}
