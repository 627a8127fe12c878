package recipes

import (
	"context"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache"
)

func newPages(client *cache.Client, lists *Lists, products *Products, templates *Templates) (*cache.Cache[Page, string], error) {
	render := func(ctx context.Context, page Page) (string, error) { // pass this ctx to every read
		ids, err := lists.Get(ctx, page)
		if err != nil {
			return "", err
		}
		items, err := getInOrder(ctx, products, ids) // calls GetMany
		if err != nil {
			return "", err
		}
		layout, err := templates.Get(ctx, "category")
		if err != nil {
			return "", err
		}
		var html strings.Builder
		err = layout.Execute(&html, items)
		return html.String(), err
	}
	return cache.New(client, "page", cache.Single(render), cache.Policy{TTL: 5 * time.Minute, TrackDependencies: true})
}
