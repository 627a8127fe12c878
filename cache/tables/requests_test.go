package tables_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
)

func TestMiddlewareWith_LetsTheServiceSayWhichRequestsOnlyRead(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		in := w.instance()
		read := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = in.byID(r.Context(), 1) })
		handler := in.MiddlewareWith(read, func(r *http.Request) bool { return strings.HasPrefix(r.URL.Path, "/Get") })
		w.counting(func() { in.name() })
		for request, want := range map[string]int64{"POST /GetUser": 0, "GET /GetUser": 0, "POST /UpdateUser": 1, "GET /Unsubscribe": 1} {
			method, path, _ := strings.Cut(request, " ")
			if n := w.counting(func() { handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(method, path, nil)) }); n != want {
				t.Errorf("%s: %d queries", request, n)
			}
		}
	})
}

func TestWrite_ReadsTheDatabaseWithItsGoroutineOrItsContext(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		in := w.instance()
		reads := func(ctx context.Context) error {
			_, _ = in.byName("ada")
			inGoroutine(func() { _, _ = in.byName("ada") })
			inGoroutine(func() { _, _ = in.byID(ctx, 1) })
			return io.EOF
		}
		inside := func(run func(context.Context, func(context.Context) error) error, f func(context.Context) error) func(context.Context) error {
			return func(ctx context.Context) error { return run(ctx, f) }
		}
		w.counting(func() { _ = in.Read(t.Context(), reads) })
		for _, c := range []struct {
			name    string
			run     func(context.Context) error
			queries int64
		}{
			{"neither", reads, 3},
			{"Read", inside(in.Read, reads), 0},
			{"Write", inside(in.Write, reads), 3},
			{"Read in Write", inside(in.Write, inside(in.Read, reads)), 3},
			{"Write in Read", inside(in.Read, inside(in.Write, reads)), 3},
		} {
			var err error
			if n := w.counting(func() { err = c.run(t.Context()) }); n != c.queries || err != io.EOF {
				t.Errorf("%s: %d queries, %v", c.name, n, err)
			}
		}
	})
}

func TestRead_StaysCachedWhileAnotherGoroutineWrites(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		in := w.instance()
		read := func(ctx context.Context) error {
			_, _ = in.byName("ada")
			inGoroutine(func() { _, _ = in.byID(ctx, 1) })
			return nil
		}
		w.counting(func() { _ = in.Read(t.Context(), read) })
		var writer sync.WaitGroup
		defer writer.Wait()
		writer.Go(func() {
			_ = in.Write(t.Context(), func(context.Context) error {
				time.Sleep(time.Second)
				return nil
			})
		})
		synctest.Wait()
		if n := w.counting(func() { _ = in.Read(t.Context(), read) }); n != 0 {
			t.Errorf("%d queries", n)
		}
	})
}

func TestWrite_IsVisibleWhateverItsOutcome(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		writer, reader := w.instance(), w.instance()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for name, end := range map[string]func() error{
			"success": func() error { return nil },
			"error":   func() error { return io.EOF },
			"panic":   func() error { panic(io.EOF) },
			"left": func() error {
				cancel()
				return nil
			},
		} {
			if !w.caches(writer) || !w.caches(reader) {
				t.Fatalf("%s: not cached", name)
			}
			w.log.Freeze(true)
			time.AfterFunc(20*time.Millisecond, func() { w.log.Freeze(false) })
			func() {
				defer func() { _ = recover() }()
				_ = writer.Write(ctx, func(context.Context) error {
					w.rename(name)
					return end()
				})
			}()
			here, _ := writer.byID(t.Context(), 1)
			var there *user
			must(t, reader.Read(t.Context(), func(ctx context.Context) (err error) {
				there, err = reader.byID(ctx, 1)
				return err
			}))
			if here.Name != name || there.Name != name {
				t.Errorf("%s: got %q and %q", name, here.Name, there.Name)
			}
		}
	})
}

func TestReadAndWrite_RunTheirFunctionWhileTheSetDoesNot(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		in := w.declare(cache.Config{})
		fail := func(context.Context) error { return io.EOF }
		for range 2 {
			if read, write := in.Read(t.Context(), fail), in.Write(t.Context(), fail); read != io.EOF || write != io.EOF {
				t.Errorf("got %v and %v", read, write)
			}
			must(t, in.Close())
		}
	})
}
