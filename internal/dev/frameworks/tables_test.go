package frameworks

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/tables"
)

// Marshaling a message changes its bookkeeping, which must affect neither a key nor an audit, and must not count as its size.
func TestWrap_ProtobufArgumentsAndResults(t *testing.T) {
	type row struct {
		*timestamppb.Timestamp
		Payload *structpb.Value
	}
	synctest.Test(t, func(t *testing.T) {
		set, err := tables.New(cachetest.NewRedis(t).Open(cache.Config{}))
		must(t, err)
		defer set.Close()
		var mu sync.Mutex
		name, queries := "Ada", 0
		list := tables.Wrap(set, "list", func(*fieldmaskpb.FieldMask) ([]*row, error) {
			mu.Lock()
			defer mu.Unlock()
			queries++
			payload, err := structpb.NewValue(map[string]any{"name": name})
			proto.Size(payload)
			return []*row{{&timestamppb.Timestamp{Seconds: 7}, payload}}, err
		}, tables.Table("rows"), tables.Copy(proto.Clone))
		shared := tables.Wrap(set, "shared", func() (*timestamppb.Timestamp, error) {
			return &timestamppb.Timestamp{Seconds: 7}, nil
		}, tables.Table("rows"), tables.Copy(proto.Clone), tables.Shared())
		must(t, set.Start(t.Context(), nil))

		read := func(marshaled bool) string {
			request := &fieldmaskpb.FieldMask{Paths: []string{"name"}}
			if marshaled {
				proto.Size(request)
			}
			var rows []*row
			var at *timestamppb.Timestamp
			_ = set.Read(t.Context(), func(context.Context) error {
				rows, _ = list(request)
				at, _ = shared()
				return nil
			})
			fields := rows[0].Payload.GetStructValue().Fields
			got := fmt.Sprint(fields["name"].GetStringValue(), rows[0].Seconds, at.Seconds)
			proto.Size(rows[0].Payload)
			clear(fields)
			at.Seconds++
			return got
		}
		var readers sync.WaitGroup
		for i := range 8 {
			synctest.Wait()
			if cached := i > 0; cached {
				readers.Go(func() { read(true) })
			}
			if got := read(i%2 == 1); got != "Ada7 7" {
				t.Errorf("got %q", got)
			}
		}
		readers.Wait()
		if size := set.Client().Caches()[0].Stats().LocalBytes; queries != 1 || size > 2000 {
			t.Errorf("%d queries, %d bytes", queries, size)
		}
		if n, found := cachetest.Verify(t, set.Client()), set.Client().Check(t.Context()); n != 2 || len(found) > 0 {
			t.Errorf("%d entries, findings %v", n, found)
		}

		mu.Lock()
		name = "Grace"
		mu.Unlock()
		for range 600 {
			read(false)
			time.Sleep(100 * time.Millisecond)
		}
		if found := fmt.Sprint(set.Client().Check(t.Context())); !strings.Contains(found, "differs from the database in [].Payload") {
			t.Error(found)
		}
	})
}
