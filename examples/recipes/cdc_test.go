package recipes

import (
	"context"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestFollowProducts_InvalidatesExternalWrites(t *testing.T) {
	db := openDB(t)
	products, err := newProducts(openClient(t, redistest.Start(t)), db)
	must(t, err)
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan error, 1)
	go func() { stopped <- followProducts(ctx, db.Config().ConnString(), products) }()
	defer func() {
		stop()
		must(t, <-stopped)
	}()

	// The feed's start invalidates everything, which may reveal the first write, but not the later ones.
	for _, name := range []string{"red kite", "green kite", "blue kite"} {
		_, err = products.Get(ctx, 1)
		must(t, err)
		_, err = db.Exec(ctx, "UPDATE products SET name = $1 WHERE id = 1", name)
		must(t, err)
		redistest.Eventually(t, "the cache has the "+name, func() bool {
			p, err := products.Get(ctx, 1)
			return err == nil && p.Name == name
		})
	}
}
