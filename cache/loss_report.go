package cache

import (
	"fmt"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache/internal/rollback"
	"github.com/go-nearside/nearside/internal/servertime"
)

const lossRemedy = "enable the append-only file, and check the replication lag"

// maxLoggedCaches limits the lines that one loss adds to the log.
const maxLoggedCaches = 10

// reportedLoss is the latest loss of an authoritative cache.
type reportedLoss struct {
	loss    *rollback.Loss
	earlier *rollback.Loss // applies again if loss is withdrawn; may be nil
}

// reportLoss logs the authoritative caches that may have lost changes, and keeps that for Check.
func (c *clientState) reportLoss(loss *rollback.Loss, caches []*core) {
	affected := 0
	for _, cache := range caches {
		if !cache.Kind.Authoritative || !cache.mayHaveLostChanges(loss) {
			continue
		}
		cache.lastLoss.Store(&reportedLoss{loss: loss, earlier: cache.currentLoss()})
		affected++
		if affected <= maxLoggedCaches {
			cache.Log.Error("nearside: " + cache.lossFinding(loss).String())
		}
	}
	if affected > maxLoggedCaches {
		c.rt.Log.Error("nearside: further authoritative caches may have lost changes; Client.Check lists them", "caches", affected-maxLoggedCaches)
	}
}

// mayHaveLostChanges reports whether the data lacks a token of the last mark, or a change of this cache that came after it.
func (c *core) mayHaveLostChanges(loss *rollback.Loss) bool {
	if loss.Evidence != rollback.WentBack {
		return loss.Evidence == rollback.Emptied
	}
	return loss.ChangesFrom != rollback.Never || len(c.lostSinceMark(loss)) > 0
}

// lostSinceMark returns the tokens of the lost changes that the cache has heard of since the last mark.
func (c *core) lostSinceMark(loss *rollback.Loss) []servertime.Server {
	heard := c.Tiers.Pending.LatestTokens(loss.LastMark(), loss.Asked)
	return slices.DeleteFunc(heard, loss.Has)
}

// currentLoss returns the last loss that was not withdrawn, or nil.
func (c *core) currentLoss() *rollback.Loss {
	reported := c.lastLoss.Load()
	switch {
	case reported == nil:
		return nil
	case reported.loss.Withdrawn():
		return reported.earlier
	}
	return reported.loss
}

// lossFindings returns the last loss of an authoritative cache, until its values would have expired.
func (c *core) lossFindings() []Finding {
	loss := c.currentLoss()
	if loss == nil || time.Since(loss.End) > c.policy.TTL {
		return nil
	}
	return []Finding{c.lossFinding(loss)}
}

func (c *core) lossFinding(loss *rollback.Loss) Finding {
	format := func(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }
	interval := "before " + format(loss.End)
	if !loss.Start.IsZero() {
		interval = fmt.Sprintf("between %s and %s", format(loss.Start), format(loss.End))
	}

	what := "is authoritative, and a Redis primary has lost the changes that were made " + interval
	if loss.Evidence == rollback.Emptied {
		what = "is authoritative, and a Redis primary has lost or evicted the keys that were stored " + interval
	}
	why := "values that were stored then may be missing"
	switch {
	case c.Kind.Denies:
		why += ", so what they denied is allowed"
	case loss.Evidence == rollback.WentBack:
		why += ", and removed ones may have come back"
	}
	return c.warning(what, why, "store them again if they matter; "+lossRemedy)
}
