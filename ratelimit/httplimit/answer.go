package httplimit

import (
	"encoding/json"
	"net/http"
	"strconv"
	"time"

	"github.com/dunglas/httpsfv"

	"github.com/go-nearside/nearside/ratelimit"
)

// Answer writes the rate limit headers for a decision and, if it is a denial, the error response. It
// reports whether the request may proceed. Use it in handlers that call the limiter directly:
//
//	decision, err := limiter.Allow(r.Context(), account.ID, limit)
//	if err != nil {
//		http.Error(w, "try again later", http.StatusServiceUnavailable)
//		return
//	}
//	if !httplimit.Answer(w, decision) {
//		return
//	}
func Answer(w http.ResponseWriter, decision ratelimit.Result) (allowed bool) {
	if writeHeaders(w.Header(), decision) {
		return true
	}
	refuse(w, decision)
	return false
}

// writeHeaders sets the rate limit and Retry-After headers.
func writeHeaders(header http.Header, decision ratelimit.Result) (allowed bool) {
	addLimitHeaders(header, decision)
	if !decision.Allowed {
		header.Set("Retry-After", strconv.FormatInt(seconds(decision.RetryAfter), 10))
	}
	return decision.Allowed
}

func refuse(w http.ResponseWriter, decision ratelimit.Result) {
	if decision.Source == ratelimit.SourceClosed {
		writeProblem(w, http.StatusServiceUnavailable, reducedCapacity, "The quota cannot be checked now", nil)
		return
	}
	var violated []string
	for _, s := range decision.Limits {
		if s.RetryAfter > 0 {
			violated = append(violated, s.Limit.String())
		}
	}
	writeProblem(w, http.StatusTooManyRequests, quotaExceeded, "The quota is used up", violated)
}

// seconds rounds up to whole seconds, so that clients do not retry too early.
func seconds(d time.Duration) int64 { return max(1, int64((d+time.Second-1)/time.Second)) }

// addLimitHeaders adds the RateLimit headers, keeping those of an outer middleware. It adds none if the
// request was not counted.
//
// Draft 12 renames the parameters r and t to a and w. Both are sent, since clients ignore unknown parameters.
func addLimitHeaders(header http.Header, decision ratelimit.Result) {
	if len(decision.Limits) == 0 {
		return
	}
	var policies, states httpsfv.List
	for _, s := range decision.Limits {
		capacity := s.Limit.Capacity
		if capacity == 0 {
			capacity = s.Limit.Count
		}
		policy := httpsfv.NewItem(s.Limit.String())
		state := httpsfv.NewItem(s.Limit.String())
		policy.Params.Add("q", min(capacity, maxInteger))
		policy.Params.Add("w", seconds(time.Duration(float64(s.Limit.Period)*float64(capacity)/float64(s.Limit.Count))))
		remaining := min(s.Remaining, maxInteger)
		state.Params.Add("r", remaining)
		if s.MoreAfter > 0 {
			state.Params.Add("t", seconds(s.MoreAfter))
		}
		state.Params.Add("a", remaining)
		if s.MoreAfter > 0 {
			state.Params.Add("w", seconds(s.MoreAfter))
		}
		policies = append(policies, policy)
		states = append(states, state)
	}
	for field, list := range map[string]httpsfv.List{"RateLimit-Policy": policies, "RateLimit": states} {
		if text, err := httpsfv.Marshal(list); err == nil {
			header.Add(field, text)
		}
	}
}

// maxInteger is the largest integer in a structured field (RFC 9651).
const maxInteger = 999_999_999_999_999

// Problem types that the draft registers.
const (
	quotaExceeded   = "https://iana.org/assignments/http-problem-types#quota-exceeded"
	reducedCapacity = "https://iana.org/assignments/http-problem-types#temporary-reduced-capacity"
)

// writeProblem writes an RFC 9457 problem response.
func writeProblem(w http.ResponseWriter, status int, kind, title string, violated []string) {
	body, _ := json.Marshal(struct { // cannot fail for these types
		Type     string   `json:"type"`
		Title    string   `json:"title"`
		Status   int      `json:"status"`
		Violated []string `json:"violated-policies,omitempty"`
	}{kind, title, status, violated})
	w.Header().Set("Content-Type", "application/problem+json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(append(body, '\n')) // the client may have disconnected
}
