package configfile_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/configfile"
	"github.com/go-nearside/nearside/ratelimit"
)

type policies = configfile.Options[map[string]struct{ LocalTTL time.Duration }]

func TestOptions_MapRoundTrip(t *testing.T) {
	const text = `{"a":{"local_ttl":"off"},"b":{"local_ttl":"5s"}}`
	var o policies
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		t.Fatal(err)
	}
	if got, err := json.Marshal(o); string(got) != text {
		t.Errorf("Marshal = %s, %v", got, err)
	}
}

func TestOptions_UnknownOrRepeatedNames(t *testing.T) {
	for _, text := range []string{`{"a":{"typo":1}}`, `{"a":{"local_ttl":1,"local_ttl":2}}`, `{"a":{},"a":{}}`} {
		if json.Unmarshal([]byte(text), new(policies)) == nil {
			t.Errorf("%s was accepted", text)
		}
	}
}

func TestOptions_RespectsTags(t *testing.T) {
	var o configfile.Options[struct {
		Database string `json:"db"`
		Password string `yaml:"-"`
	}]
	o.Value.Password = "secret"
	if err := json.Unmarshal([]byte(`{"db":"shop"}`), &o); err != nil {
		t.Fatal(err)
	}
	if got, err := json.Marshal(o); string(got) != `{"database":"shop"}` {
		t.Errorf("Marshal = %s, %v", got, err)
	}
}

// A YAML 1.1 parser turns "mode: off" into false, which must still switch the cache off.
func TestOptions_ModeAcceptsBooleans(t *testing.T) {
	for text, want := range map[string]cache.Mode{`{"mode":false}`: cache.ModeOff, `{"mode":"no"}`: cache.ModeOff, `{"mode":true}`: cache.ModeOn} {
		var o configfile.Options[cache.Policy]
		if err := json.Unmarshal([]byte(text), &o); err != nil || o.Value.Mode != want {
			t.Errorf("%s: got %q, %v, want %q", text, o.Value.Mode, err, want)
		}
	}
}

// A template with an unset variable must not switch a cache on.
func TestOptions_EmptyModeKeepsThePreset(t *testing.T) {
	o := configfile.Options[cache.Policy]{Value: cache.Policy{Mode: cache.ModeShadow}}
	if err := json.Unmarshal([]byte(`{"mode":""}`), &o); err != nil || o.Value.Mode != cache.ModeShadow {
		t.Errorf("got %q, %v", o.Value.Mode, err)
	}
}

// An empty object does not say whether a limiter fails open or closed.
func TestOptions_FailurePolicyMustBeNamed(t *testing.T) {
	err := json.Unmarshal([]byte(`{"on_failure":{}}`), new(configfile.Options[ratelimit.Options]))
	if err == nil || !strings.Contains(err.Error(), "on_failure") || !strings.Contains(err.Error(), "FailOpen") {
		t.Errorf("got %v", err)
	}
}
