package httplimit

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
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
	names := writeHeaders(w.Header(), decision)
	if !decision.Allowed {
		refuse(w, decision, names)
	}
	return decision.Allowed
}

// writeHeaders sets the rate limit and Retry-After headers. It returns the names that it has given to decision.Limits.
func writeHeaders(header http.Header, decision ratelimit.Result) (names []string) {
	names = policyNames(header, decision.Limits)
	addLimitHeaders(header, decision, names)
	if !decision.Allowed {
		header.Set("Retry-After", strconv.FormatInt(seconds(decision.RetryAfter), 10))
	}
	return names
}

// policyNames returns a name for each limit. The draft forbids two that differ at most in case, so one that the
// response already has gets a number.
func policyNames(header http.Header, limits []ratelimit.State) []string {
	var taken []string
	for _, line := range header.Values(policyField) {
		policies, _ := httpsfv.UnmarshalList([]string{line}) // clients ignore a malformed field
		for _, member := range policies {
			if policy, ok := member.(httpsfv.Item); ok {
				taken = append(taken, fmt.Sprint(policy.Value))
			}
		}
	}
	first := len(taken)
	for _, s := range limits {
		name := s.Limit.String()
		isSame := func(other string) bool { return strings.EqualFold(other, name) }
		for n := 2; slices.ContainsFunc(taken, isSame); n++ {
			name = fmt.Sprintf("%v-%d", s.Limit, n)
		}
		taken = append(taken, name)
	}
	return taken[first:]
}

// window returns the time in which a client may use the remaining quota. Only a fixed window grants all of it
// regardless of the limit's rate.
func window(s ratelimit.State) time.Duration {
	if s.Limit.FixedWindow {
		return s.MoreAfter
	}
	return max(s.MoreAfter, timeFor(s.Limit, s.Remaining))
}

// timeFor returns the time in which a limit grants a number of requests.
func timeFor(l ratelimit.Limit, requests int64) time.Duration {
	return time.Duration(float64(l.Period) * float64(requests) / float64(l.Count))
}

func refuse(w http.ResponseWriter, decision ratelimit.Result, names []string) {
	if decision.Source == ratelimit.SourceClosed {
		writeProblem(w, http.StatusServiceUnavailable, reducedCapacity, "The quota cannot be checked now", nil)
		return
	}
	var violated []string
	for i, s := range decision.Limits {
		if s.RetryAfter > 0 {
			violated = append(violated, names[i])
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
func addLimitHeaders(header http.Header, decision ratelimit.Result, names []string) {
	if len(decision.Limits) == 0 {
		return
	}
	var policies, states httpsfv.List
	for i, s := range decision.Limits {
		capacity := s.Limit.Capacity
		if capacity == 0 {
			capacity = s.Limit.Count
		}
		policy := httpsfv.NewItem(names[i])
		state := httpsfv.NewItem(names[i])
		policy.Params.Add("q", min(capacity, maxInteger))
		policy.Params.Add("w", seconds(timeFor(s.Limit, capacity)))
		remaining := min(s.Remaining, maxInteger)
		within := window(s)
		state.Params.Add("r", remaining)
		if within > 0 {
			state.Params.Add("t", seconds(within))
		}
		state.Params.Add("a", remaining)
		if within > 0 {
			state.Params.Add("w", seconds(within))
		}
		policies = append(policies, policy)
		states = append(states, state)
	}
	addList(header, policyField, policies)
	addList(header, stateField, states)
}

func addList(header http.Header, field string, list httpsfv.List) {
	if text, err := httpsfv.Marshal(list); err == nil && len(list) > 0 {
		header.Add(field, text)
	}
}

// removePolicy removes a policy from the RateLimit headers.
func removePolicy(header http.Header, name string) {
	hasName := func(member httpsfv.Member) bool {
		item, ok := member.(httpsfv.Item)
		return ok && item.Value == name
	}
	for _, field := range []string{policyField, stateField} {
		lines := header.Values(field)
		header.Del(field)
		for _, line := range lines {
			list, err := httpsfv.UnmarshalList([]string{line})
			if err == nil && slices.ContainsFunc(list, hasName) {
				addList(header, field, slices.DeleteFunc(list, hasName))
			} else {
				header.Add(field, line)
			}
		}
	}
}

const (
	policyField = "RateLimit-Policy"
	stateField  = "RateLimit"
)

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
