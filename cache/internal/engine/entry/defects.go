package entry

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/internal/codec"
)

// CodecRemedy is the advice for a value that the codec does not preserve.
const CodecRemedy = "cache a type that the codec preserves, or set Hooks.Codec or Policy.LocalOnly; if the change is intended, tag the field `nearside:\"transient\"` " +
	"or add its path to Hooks.Transient"

// Defect describes the values that the codec has not preserved.
type Defect struct {
	At      time.Time // of the latest one; zero if there was none
	Cause   error     // wraps ErrCodec
	Refused bool      // it was not even kept in the local tier
}

// defects remembers the latest Defect.
type defects struct {
	mu     sync.Mutex // guards the remaining fields
	latest Defect
	paths  []string // that have changed in any value
}

// LatestDefect returns the most recent value that the codec has not preserved.
func (c *Converter) LatestDefect() Defect {
	c.defects.mu.Lock()
	defer c.defects.mu.Unlock()
	return c.defects.latest
}

func changeError(paths []string) error {
	return fmt.Errorf("%w: it changes %s", base.ErrCodec, strings.Join(paths, ", "))
}

// fail records a value that neither tier can keep, and returns err.
func (c *Converter) fail(err error) error {
	c.Counters.EncodeErrors.Add(1)
	c.defects.mu.Lock()
	defer c.defects.mu.Unlock()
	c.defects.latest = Defect{At: time.Now(), Cause: err, Refused: true}
	return err
}

// noteDefect records a value that stays in the local tier. It logs the first one, and each that changes another path.
func (c *Converter) noteDefect(cause error, paths []string) {
	c.Counters.EncodeErrors.Add(1)
	if isNews := c.defects.add(cause, paths); isNews {
		c.Log.Warn("nearside: a value is kept only in the local tier, because the codec does not preserve it; "+CodecRemedy, "type", c.Values.Type, "error", cause)
	}
}

func (d *defects) add(cause error, paths []string) (isNews bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	known := len(d.paths)
	for _, path := range paths {
		d.paths = codec.AddPath(d.paths, path)
	}
	if len(paths) > 0 {
		cause = changeError(d.paths)
	}
	isNews = d.latest.At.IsZero() || len(d.paths) > known
	d.latest = Defect{At: time.Now(), Cause: cause}
	return isNews
}
