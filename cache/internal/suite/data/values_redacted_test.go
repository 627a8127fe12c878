package data

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/inspect"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

const confidential = "hunter2"

type quotingError struct{ text string }

func (e *quotingError) Error() string { return "invalid: " + e.text }

// quoting is a value whose methods quote it when they fail. Its text selects the failure.
type quoting struct{ text string }

func (q quoting) MarshalText() ([]byte, error) { return []byte(q.text), q.fail("marshal") }

func (q *quoting) UnmarshalText(text []byte) error {
	q.text = string(text)
	return q.fail("unmarshal")
}

func (q quoting) fail(step string) error {
	switch q.text {
	case confidential + " " + step + " error":
		return &quotingError{q.text}
	case confidential + " " + step + " panic":
		panic(&quotingError{q.text})
	}
	return nil
}

// checkNothingQuoted fails the test if the log, the findings, the debug page or one of the errors shows the value.
func checkNothingQuoted(t *testing.T, client *cache.Client, log *redistest.Log, errs ...error) {
	t.Helper()
	page := httptest.NewRecorder()
	inspect.Handler(client, inspect.Options{}).ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/", nil))
	if page.Code != http.StatusOK {
		t.Errorf("the debug page has status %d", page.Code)
	}
	for place, text := range map[string]string{
		"log": log.String(), "findings": fmt.Sprint(client.Check(t.Context())), "debug page": page.Body.String(), "errors": fmt.Sprintf("%+v", errs),
	} {
		if strings.Contains(text, confidential) {
			t.Errorf("the value is in the %s: %s", place, text)
		}
	}
}

func TestRedaction_CodecFailures(t *testing.T) {
	for _, failure := range []string{"marshal error", "marshal panic", "unmarshal error", "unmarshal panic"} {
		t.Run(failure, func(t *testing.T) {
			WithLog(t, func(t *testing.T, client *cache.Client, log *redistest.Log) {
				ctx, value := t.Context(), quoting{confidential + " " + failure}
				load := func(context.Context, int) (quoting, error) { return value, nil }
				c := MustNew(t, client, "rows", cache.Single(load), cache.Policy{TTL: time.Hour})
				_, getErr := c.Get(ctx, 1)
				c = MustNew[int, quoting](t, client, "values", nil, cache.Policy{TTL: time.Hour}) // it cannot keep them locally
				_, updateErr := c.Update(ctx, 2, func(context.Context) (quoting, error) { return value, nil })
				_, addErr := c.Add(ctx, 3, value)
				writeErrs := []error{updateErr, addErr, c.Set(ctx, 4, value), c.SetMany(ctx, map[int]quoting{5: value})}
				for _, err := range writeErrs {
					MustBe(t, err, cache.ErrCodec)
					if cause, ok := errors.AsType[*quotingError](err); !ok || cause.text != value.text {
						t.Errorf("%v does not wrap its cause", err)
					}
				}
				checkNothingQuoted(t, client, log, append(writeErrs, getErr)...)
			})
		})
	}
}

func TestRedaction_HookPanics(t *testing.T) {
	for name, hooks := range map[string]cache.Hooks[int, string]{
		"Version":   {Version: func(v string) uint64 { panic(v) }},
		"TTLFor":    {TTLFor: func(_ int, v string) time.Duration { panic(v) }},
		"ExpiresAt": {ExpiresAt: func(_ int, v string) time.Time { panic(v) }},
		"Tags":      {Tags: func(_ int, v string) []string { panic(v) }},
		"Equal":     {Equal: func(v, _ string) bool { panic(v) }},
	} {
		t.Run(name, func(t *testing.T) {
			WithLog(t, func(t *testing.T, client *cache.Client, log *redistest.Log) {
				load := func(context.Context, int) (string, error) { return fmt.Sprint(confidential, time.Now()), nil }
				c := MustNew(t, client, "rows", cache.Single(load), cache.Policy{TTL: time.Hour, AuditRate: 1}, hooks)
				for range 2 {
					Must(c.Get(t.Context(), 1))
					time.Sleep(time.Second)
				}
				if !strings.Contains(log.String(), "panic with a string") {
					t.Errorf("the panic is not logged: %s", log)
				}
				checkNothingQuoted(t, client, log)
			})
		})
	}
}

func TestRedaction_PanicOfAnIndexInABatch(t *testing.T) {
	WithLog(t, func(t *testing.T, client *cache.Client, log *redistest.Log) {
		rows := MustNew(t, client, "rows", LoadText[int], cache.Policy{TTL: time.Hour})
		index := Must(cache.NewIndex(rows, "name", func(context.Context, int) (int, error) { return 1, nil }, func(string) int { panic(confidential) }))
		_, err := index.GetMany(t.Context(), []int{1})
		if !errors.As(err, new(*cache.PanicError)) {
			t.Errorf("got %v, want a PanicError", err)
		}
		checkNothingQuoted(t, client, log, err)
	})
}

// TestRedaction_ChangedFieldType checks a deploy after which the stored text no longer parses.
func TestRedaction_ChangedFieldType(t *testing.T) {
	for name, policy := range map[string]cache.Policy{"ordinary": {TTL: time.Hour}, "authoritative": cache.Authoritative(time.Hour)} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, log := cachetest.NewRedis(t), new(redistest.Log)
				{
					type login struct{ Address string }
					MustDo(t, MustNew[int, login](t, server.Open(cache.Config{}), "logins", nil, policy).Set(t.Context(), 1, login{confidential}))
				}
				type login struct{ Address netip.Addr }
				client := server.Open(cache.Config{Logger: slog.New(slog.NewJSONHandler(log, nil))})
				c := MustNew[int, login](t, client, "logins", nil, policy)
				_, err := c.Get(t.Context(), 1)
				if c.Stats().DecodeErrors != 1 || errors.Is(err, cache.ErrCodec) != policy.Authoritative {
					t.Errorf("%v, with %d decode errors", err, c.Stats().DecodeErrors)
				}
				checkNothingQuoted(t, client, log, err)
			})
		})
	}
}

func TestRedaction_DebugPageWithValues(t *testing.T) {
	client := OpenLocal(t)
	asText := cache.NewCodec[quoting]("text", func(q *quoting) ([]byte, error) { return []byte(q.text), nil }, func(text []byte, q *quoting) error {
		q.text = string(text)
		return nil
	})
	c := MustNew(t, client, "rows", nil, cache.Policy{TTL: time.Hour}, cache.Hooks[int, quoting]{Codec: asText})
	for _, failure := range []string{" marshal error", " marshal panic"} {
		MustDo(t, c.Set(t.Context(), 1, quoting{confidential + failure}))
		page := httptest.NewRecorder()
		inspect.Handler(client, inspect.Options{Values: true}).ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/?cache=rows&key=1", nil))
		if text := page.Body.String(); !strings.Contains(text, "no JSON") || strings.Contains(text, confidential) {
			t.Errorf("%s: %s", failure, text)
		}
	}
}
