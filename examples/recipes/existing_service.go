package recipes

import (
	"context"
	"net/http"
	"regexp"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"google.golang.org/grpc"

	"github.com/go-nearside/nearside/cache/tables"
)

// DBTX is a pool or a transaction, as in the code that sqlc generates.
type DBTX interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

type tenantKey struct{}

func tenantOf(ctx context.Context) string {
	tenant, _ := ctx.Value(tenantKey{}).(string)
	return tenant
}

func cacheKeys() (outsideTx, byTenant tables.Option) {
	outsideTx = tables.CacheKey(func(db DBTX) (struct{}, bool) { _, isPool := db.(*pgxpool.Pool); return struct{}{}, isPool })
	byTenant = tables.CacheKey(func(ctx context.Context) (string, bool) { return tenantOf(ctx), true })
	return outsideTx, byTenant
}

var readProcedure = regexp.MustCompile(`^/shop\.v1\.\w+/(Get|List)`)

func connectMiddleware(set *tables.Set, handler http.Handler) http.Handler {
	handler = set.MiddlewareWith(handler, func(r *http.Request) bool {
		return r.Method == http.MethodGet || readProcedure.MatchString(r.URL.Path)
	})
	return handler
}

func grpcInterceptor(set *tables.Set) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (resp any, err error) {
		run := set.Write
		if readProcedure.MatchString(info.FullMethod) {
			run = set.Read
		}
		err = run(ctx, func(ctx context.Context) (err error) {
			resp, err = next(ctx, req)
			return err
		})
		return resp, err
	}
}

func runJob(ctx context.Context, set *tables.Set, raisePrices func(context.Context) error, announce func()) error {
	if err := set.Write(ctx, raisePrices); err != nil {
		return err
	}
	announce()
	return nil
}
