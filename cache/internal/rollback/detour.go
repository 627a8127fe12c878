package rollback

import (
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
)

// markRange has the marks that only the data which a process has left can have: its last one there, and any that it sent
// until it noticed, whose replies were lost.
type markRange struct{ first, end mark }

func (m markRange) contains(found mark) bool {
	return m.first != 0 && m.first <= found && found < m.end
}

// detour is the latest loss of a primary, which may turn out to have been a visit to a former one.
type detour struct {
	loss *Loss
	away markRange // set once the process has returned
}

// maxVisit is the longest time between a loss and its withdrawal for which no cache is invalidated at home. A process that
// is back within the grace needs a moment more to notice that.
const maxVisit = Grace + time.Second

// returnsHome reports whether a reply has the mark whose absence was the loss.
func (d *detour) returnsHome(r *reply) bool {
	return d.loss != nil && !d.loss.Withdrawn() && d.loss.missed.contains(r.stored)
}

// resumes reports whether a reply is from the data of a withdrawn loss, which has therefore not been repaired.
func (d *detour) resumes(r *reply) bool { return d.away.contains(r.stored) }

// narrowAtHome is sightings.narrow for the loss that a return is. Only the changes that were made during the visit are
// missing, although the tokens of the other server include more:
//
//   - its replays, which have repeated what this data has;
//   - its first tokens, if it was empty;
//   - tokens that it shares with this data, which has had too many changes since to remember them.
func (d *detour) narrowAtHome(loss *Loss, marks *sightings, r *reply) {
	marks.narrow(loss, func(mark *sighting, token servertime.Server) bool {
		if token == 0 { // the other server has no history
			return false
		}
		first := token == mark.created
		return loss.tokens[token] || first || d.forgottenAtHome(mark, token, r)
	})

	brief := loss.noticed.Sub(d.loss.noticed) <= maxVisit
	if brief { // an invalidation that a process sent there is left to that process
		loss.InvalidationsFrom = Never
	}
}

// forgottenAtHome reports whether a token of the other server counts as one that the data of a reply has had.
func (d *detour) forgottenAtHome(mark *sighting, token servertime.Server, r *reply) bool {
	arrival := mark.serverTime.Add(-mark.sent.Sub(d.loss.noticed))
	longBeforeVisit := token < arrival.Add(-AssumedLoss)
	homeIsAhead := r.history.count >= mark.count
	return longBeforeVisit && homeIsAhead && r.hasForgottenTokens()
}
