package data

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// For example, encoding/json encodes a struct that embeds a time.Time as only that time.
func TestCodec_ChangedFieldsAreLoggedOnce(t *testing.T) {
	type order struct {
		time.Time
		Total int
	}
	w := NewWorld(t)
	var log redistest.Log
	i := w.Instance(t, func(s *Setup) { s.Config.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	load, _ := counting(order{time.Now(), 5})
	orders, err := cache.New(i.Client, "order", load, cache.Policy{TTL: time.Minute})
	MustDo(t, err)
	for _, key := range []string{"a", "b"} {
		if v, err := orders.Get(t.Context(), key); v.Total != 5 || v.IsZero() || err != nil {
			t.Errorf("%s: %+v, %v", key, v, err)
		}
	}
	if log.Count("it changes .Total") != 1 || log.Count("only in the local tier") != 1 {
		t.Errorf("want one line that names the field, got %s", &log)
	}
}

func TestCodec_TransientPathsAreNotReported(t *testing.T) {
	type row struct {
		Extra  map[string]any
		hidden int
	}
	client := OpenLocal(t)
	load, _ := counting(row{map[string]any{"bytes": []byte("abc")}, 1})
	c := MustNew(t, client, "row", load, cache.Policy{TTL: time.Minute}, cache.Hooks[string, row]{Transient: []string{".hidden"}})
	_, err := c.Get(t.Context(), "k")
	if found := client.Check(t.Context()); len(found) != 1 || !strings.Contains(found[0].What, ".Extra[]") || err != nil {
		t.Errorf("Check = %v, %v", found, err)
	}
	if _, err := cache.New(client, "bad", load, cache.Policy{TTL: time.Minute}, cache.Hooks[string, row]{Transient: []string{""}}); !errors.As(err, new(*cache.ConfigError)) {
		t.Errorf("an empty path gave %v", err)
	}
}
