package recipes

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestSessions_TellALogoutFromAnOutage(t *testing.T) {
	server := redistest.Start(t)
	here, err := newSessions(openClient(t, server))
	must(t, err)
	there, err := newSessions(openClient(t, server))
	must(t, err)
	in := func(w http.ResponseWriter, r *http.Request) { logIn(w, r, here, 42) }
	out := func(w http.ResponseWriter, r *http.Request) { logOut(w, r, here) }
	me := requireLogin(there, func(w http.ResponseWriter, _ *http.Request, s Session) { fmt.Fprint(w, s.UserID) })
	expect := func(status int, handler http.HandlerFunc, cookies ...*http.Cookie) *httptest.ResponseRecorder {
		t.Helper()
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", nil)
		for _, cookie := range cookies {
			r.AddCookie(cookie)
		}
		if handler(w, r); w.Code != status {
			t.Fatalf("status %d, want %d", w.Code, status)
		}
		return w
	}

	expect(401, me)
	expect(200, out)
	laptop, phone := expect(200, in).Result().Cookies(), expect(200, in).Result().Cookies()
	if user := expect(200, me, laptop...).Body.String(); user != "42" {
		t.Errorf("logged in as %q", user)
	}
	expect(200, out, laptop...)
	expect(401, me, laptop...)
	expect(200, me, phone...)

	// A full Redis without eviction keeps sessions and accepts logouts, but no logins.
	tablet := expect(200, in).Result().Cookies()
	server.Config(t, "maxmemory", "1")
	expect(503, in)
	expect(200, me, tablet...)
	expect(200, out, tablet...)
	expect(401, me, tablet...)

	server.Kill(t)
	expect(503, me, phone...)
	expect(503, out, phone...)
	expect(503, in)
}
