package main

import (
	"bytes"
	"os"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMain(m *testing.M) {
	if os.Getenv(memberVariable) != "" {
		main()
		return
	}
	redistest.Run(m)
}

func TestLeader_HandsOverLeadership(t *testing.T) {
	for name, url := range map[string]string{"embedded": "", "server": "redis://" + redistest.Shared(t).Addr()} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("REDIS_URL", url)
			var out bytes.Buffer
			if err := run(t.Context(), &out); err != nil {
				t.Fatalf("%v\nafter:\n%s", err, &out)
			}
			t.Logf("\n%s", &out)
		})
	}
}
