package recipes

import (
	"context"
	"strings"
	"time"
	"uuid"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearside/nearside/cache"
)

// Product is a row of the table products.
type Product struct {
	ID             int64
	Name, Category string
	Cents          int64
}

// Products caches them by ID.
type Products = cache.Cache[int64, Product]

func newProducts(client *cache.Client, db *pgxpool.Pool) (*Products, error) {
	load := func(ctx context.Context, ids []int64) (map[int64]Product, error) {
		rows, err := db.Query(ctx, "SELECT id, name, category, cents FROM products WHERE id = ANY($1)", ids)
		if err != nil {
			return nil, err
		}
		list, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Product])
		found := make(map[int64]Product, len(list))
		for _, p := range list {
			found[p.ID] = p
		}
		return found, err // an empty map, not an error, if there are no rows
	}
	return cache.New(client, "product", load, cache.Policy{TTL: 24 * time.Hour})
}

func getInOrder(ctx context.Context, products *Products, ids []int64) (list []Product, err error) {
	found, err := products.GetMany(ctx, ids) // one query for all misses
	if err != nil {
		return nil, err // found has the keys that did not fail; a *cache.KeyErrors[int64] has the others
	}
	for _, id := range ids {
		if p, ok := found[id]; ok { // a missing row is not an error
			list = append(list, p)
		}
	}
	return list, nil
}

// Device is a row whose key is a uuid column.
type Device struct{ Name string }

func newDevices(client *cache.Client, db *pgxpool.Pool) (*cache.Cache[string, Device], error) {
	load := func(ctx context.Context, id string) (d Device, err error) {
		err = db.QueryRow(ctx, "SELECT name FROM devices WHERE id = $1", id).Scan(&d.Name)
		return d, err
	}
	hooks := cache.Hooks[string, Device]{Normalize: normalizeUUID}
	return cache.New(client, "device", cache.Single(load), cache.Policy{TTL: time.Hour}, hooks)
}

var notHex = strings.NewReplacer("-", "", "{", "", "}", "")

// normalizeUUID converts the forms that PostgreSQL accepts, with upper case, braces or other hyphens, to the one that it prints.
func normalizeUUID(id string) string {
	parsed, err := uuid.Parse(notHex.Replace(id))
	if err != nil {
		return id
	}
	return parsed.String()
}
