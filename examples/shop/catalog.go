package main

import (
	"context"
	"errors"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// catalog caches the table of products. Queries become loaders, and writes invalidate after the
// commit.
type catalog struct {
	client *cache.Client
	store  *store
	cache  *cache.Cache[int64, Product]
	lists  *cache.Cache[page, []Product]
}

// page identifies one page of a category. Numbers start at 1.
type page struct {
	Category string
	Number   int
}

// putTimeout bounds a commit.
const putTimeout = 5 * time.Second

func newCatalog(client *cache.Client, store *store, config config) (*catalog, error) {
	policy := cache.Policy{TTL: 10 * time.Minute, LoadTimeout: 5 * time.Second, ReplicaLag: config.replicaLag}
	policy.Mode, policy.AuditRate, policy.AuditDelay = config.mode, config.auditRate, config.auditDelay
	products, err := cache.New(client, "product", store.findProducts, policy)
	if err != nil {
		return nil, err
	}
	c := &catalog{client: client, store: store, cache: products}
	policy.TrackDependencies = true // a page is valid only while its products are unchanged
	c.lists, err = cache.New(client, "category-page", cache.Single(c.buildPage), policy,
		cache.Hooks[page, []Product]{Tags: listTags})
	return c, err
}

// buildPage queries the IDs of a page, and reads their products through the cache.
func (c *catalog) buildPage(ctx context.Context, p page) (list []Product, err error) {
	ids, err := c.store.listCategory(ctx, p)
	if err != nil {
		return nil, err
	}
	products, err := c.cache.GetMany(ctx, ids)
	for _, id := range ids {
		if product, ok := products[id]; ok {
			list = append(list, product)
		}
	}
	return list, err
}

// listTags tags a page with its category. Its dependencies would not be enough, because a product
// that joins or leaves the category shifts all later pages.
func listTags(p page, _ []Product) []string { return []string{categoryTag(p.Category)} }

func categoryTag(category string) string { return "category:" + category }

// get returns a product, or cache.ErrNotFound.
func (c *catalog) get(ctx context.Context, id int64) (Product, error) { return c.cache.Get(ctx, id) }

// find returns the products that exist. If some cannot be read, the error names them and the map holds the
// rest.
func (c *catalog) find(ctx context.Context, ids []int64) (map[int64]Product, error) {
	return c.cache.GetMany(ctx, ids)
}

// list returns one page of a category.
func (c *catalog) list(ctx context.Context, p page) ([]Product, error) {
	return c.lists.Get(ctx, p)
}

// put commits a product and invalidates it. late reports an unconfirmed invalidation, which is
// retried in the background; until then, other instances may serve the old row.
func (c *catalog) put(ctx context.Context, p Product) (written Product, late, err error) {
	ctx = context.WithoutCancel(ctx) // cancellation must not separate the commit from its invalidation
	commit, cancel := context.WithTimeout(ctx, putTimeout)
	defer cancel()
	written, oldCategory, err := c.store.putProduct(commit, p)
	late = c.cache.Invalidate(ctx, p.ID) // also after an error: the commit may have happened
	if isNew := written.Version == 1; isNew || oldCategory != p.Category || err != nil {
		late = errors.Join(late, c.client.InvalidateTags(ctx, categoryTag(oldCategory), categoryTag(p.Category)))
	}
	return written, late, err
}
