package frameworks

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/vmihailenco/msgpack/v5"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/go-nearside/nearside/cache"
)

func TestUUID_EmbeddedInTenantKey(t *testing.T) {
	type key struct {
		Tenant string
		uuid.UUID
	}
	users := newInstance(t, newService(t), func(_ context.Context, k key) (string, error) { return k.Tenant, nil }, hour)
	id := uuid.New()
	for _, tenant := range []string{"acme", "globex", "acme"} {
		if got, err := users.Get(t.Context(), key{tenant, id}); got != tenant {
			t.Errorf("tenant %s got %q, %v", tenant, got, err)
		}
	}
}

func TestProtobuf_Oneof(t *testing.T) {
	type message structpb.Value // without the JSON methods, which ordinary generated messages lack
	asJSON := newInstance(t, newService(t), func(context.Context, int) (*message, error) { return nil, nil }, hour)
	if found := fmt.Sprint(asJSON.Client().Check(t.Context())); !strings.Contains(found, "cannot store .Kind") {
		t.Errorf("Check = %s", found)
	}

	asProto := newInstance(t, newService(t), func(context.Context, int) (*structpb.Value, error) {
		return structpb.NewValue(map[string]any{"name": "Ada"})
	}, hour, cache.Hooks[int, *structpb.Value]{Codec: cache.NewCodec[*structpb.Value]("protobuf", proto.Marshal, proto.Unmarshal)})
	v, err := asProto.Get(t.Context(), 1)
	must(t, err)
	if found := asProto.Client().Check(t.Context()); len(found) > 0 || v.GetStructValue().AsMap()["name"] != "Ada" {
		t.Errorf("Get = %v, Check = %v", v, found)
	}
}

func TestMsgpack_KeepsHiddenFieldsDuringRollingDeploy(t *testing.T) {
	load := func(context.Context, uint) (User, error) { return User{Name: "Ada", PasswordHash: "secret"}, nil }
	hooks := cache.Hooks[uint, User]{Codec: cache.NewCodec[User]("msgpack", msgpack.Marshal, msgpack.Unmarshal)}
	for schema := range uint16(2) {
		s, policy := newService(t), cache.Policy{TTL: time.Hour, LocalTTL: cache.Off}
		old := newInstance(t, s, load, policy)
		policy.Schema = schema
		upgraded := newInstance(t, s, load, policy, hooks)
		for range 10 {
			a, errA := old.Get(t.Context(), 1)
			b, errB := upgraded.Get(t.Context(), 1)
			if a.Name != "Ada" || b.PasswordHash != "secret" || old.Stats().DecodeErrors+upgraded.Stats().DecodeErrors > 0 {
				t.Fatalf("%+v, %v; %+v, %v", a, errA, b, errB)
			}
		}
		if loads := upgraded.Stats().Loads; schema == 1 && loads != 1 {
			t.Errorf("%d loads with a higher Schema, want 1", loads)
		}
	}
}

// findingsFor returns what Check reports after a value was loaded.
func findingsFor[V any](t *testing.T, value V, hooks ...cache.Hooks[int, V]) string {
	c := newInstance(t, newService(t), func(context.Context, int) (V, error) { return value, nil }, hour, hooks...)
	_, err := c.Get(t.Context(), 1)
	must(t, err)
	return fmt.Sprint(c.Client().Check(t.Context()))
}

func TestMsgpack_ChangedOffsetIsReported(t *testing.T) {
	type meeting struct{ At time.Time }
	hooks := cache.Hooks[int, meeting]{Codec: cache.NewCodec[meeting]("msgpack", msgpack.Marshal, msgpack.Unmarshal)}
	now := time.Now()
	_, local := now.Zone()
	if found := findingsFor(t, meeting{now.In(time.FixedZone("", local+3600))}, hooks); !strings.Contains(found, "changes .At") {
		t.Errorf("another zone: Check = %s", found)
	}
	if found := findingsFor(t, meeting{now}, hooks); found != "[]" {
		t.Errorf("the local zone: Check = %s", found)
	}
}
