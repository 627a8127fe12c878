package recipes

import (
	"strings"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestNormalize_OneInvalidationCoversEverySpelling(t *testing.T) {
	const id = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
	ctx, db := t.Context(), openDB(t)
	devices, err := newDevices(openClient(t, redistest.Start(t)), db)
	must(t, err)
	for _, name := range []string{"phone", "tablet"} {
		_, err := db.Exec(ctx, "INSERT INTO devices VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET name = $2", id, name)
		must(t, err)
		must(t, devices.Invalidate(ctx, id))
		for _, spelling := range []string{strings.ToUpper(id), "{" + id + "}", strings.ReplaceAll(id, "-", "")} {
			if d, err := devices.Get(ctx, spelling); d.Name != name {
				t.Errorf("%s: got %+v, %v; want %s", spelling, d, err, name)
			}
		}
	}
}
