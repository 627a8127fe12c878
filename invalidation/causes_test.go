package invalidation

import (
	"testing"

	"github.com/go-nearside/nearside/internal/subscribe"
)

// The exported constants are literals, so that go doc shows their values.
func TestCauses_EqualThoseOfTheSubscription(t *testing.T) {
	exported := [...]string{CauseError, CauseSilence, CauseUnconfirmed, CauseUnsubscribe}
	reported := [...]string{subscribe.CauseError, subscribe.CauseSilence, subscribe.CauseUnconfirmed, subscribe.CauseUnsubscribe}
	if exported != reported {
		t.Errorf("exported %q, reported %q", exported, reported)
	}
}
