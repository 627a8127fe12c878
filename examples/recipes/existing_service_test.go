package recipes

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"
	"github.com/jackc/pgx/v5/pgxpool"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

type number = wrapperspb.Int64Value

// priceService is one instance of a service whose requests and results are protobuf messages.
type priceService struct {
	db      *pgxpool.Pool
	set     *tables.Set
	queries atomic.Int64

	price func(context.Context, *number) (*number, error)
	name  func(context.Context, DBTX, int64) (string, error)
}

func startPriceService(t *testing.T, db *pgxpool.Pool, server *redistest.Server) *priceService {
	set, err := tables.New(openClient(t, server))
	must(t, err)
	t.Cleanup(func() { set.Close() })
	s := &priceService{db: db, set: set}
	s.price = tables.Wrap(set, "price", func(ctx context.Context, id *number) (*number, error) {
		s.queries.Add(1)
		cents := new(number)
		return cents, db.QueryRow(ctx, "SELECT cents FROM products WHERE id = $1", id.Value).Scan(&cents.Value)
	}, tables.Field("products", "id", (*number).GetValue), tables.Copy(proto.Clone), tables.AuditRate(cache.Off))
	outsideTx, byTenant := cacheKeys()
	s.name = tables.Wrap(set, "name", func(ctx context.Context, db DBTX, id int64) (name string, err error) {
		s.queries.Add(1)
		err = db.QueryRow(ctx, "SELECT $1 || name FROM products WHERE id = $2", tenantOf(ctx), id).Scan(&name)
		return name, err
	}, tables.Key("products", "id"), outsideTx, byTenant)

	f, err := pgfeed.New(pgfeed.Config{ConnString: db.Config().ConnString(), Slot: "shop"})
	must(t, err)
	must(t, set.Start(t.Context(), f))
	return s
}

// raise saves what it has read, so a cached price would lose an update.
func (s *priceService) raise(ctx context.Context, id *number) (*number, error) {
	cents, err := s.price(ctx, id)
	if err != nil {
		return nil, err
	}
	cents.Value++
	_, err = s.db.Exec(ctx, "UPDATE products SET cents = $1 WHERE id = $2", cents.Value, id.Value)
	return cents, err
}

func (s *priceService) procedures() map[string]func(context.Context, *number) (*number, error) {
	return map[string]func(context.Context, *number) (*number, error){"GetPrice": s.price, "RaisePrice": s.raise}
}

func (s *priceService) awaitCached(t *testing.T, read func()) {
	t.Helper()
	redistest.Eventually(t, "the result is cached", func() bool {
		before := s.queries.Load()
		read()
		return s.queries.Load() == before
	})
}

// priceClient calls a procedure for product 1.
type priceClient func(procedure string) (cents int64)

func serveConnect(t *testing.T, s *priceService) priceClient {
	mux := http.NewServeMux()
	for name, procedure := range s.procedures() {
		path := "/shop.v1.Prices/" + name
		mux.Handle(path, connect.NewUnaryHandlerSimple(path, procedure))
	}
	server := httptest.NewServer(connectMiddleware(s.set, mux))
	t.Cleanup(server.Close)
	return func(procedure string) int64 {
		client := connect.NewClient[number, number](server.Client(), server.URL+"/shop.v1.Prices/"+procedure)
		response, err := client.CallUnary(t.Context(), connect.NewRequest(wrapperspb.Int64(1)))
		must(t, err)
		return response.Msg.Value
	}
}

func serveGRPC(t *testing.T, s *priceService) priceClient {
	description := &grpc.ServiceDesc{ServiceName: "shop.v1.Prices"}
	for name, procedure := range s.procedures() {
		handle := func(_ any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
			id := new(number)
			if err := decode(id); err != nil {
				return nil, err
			}
			info := &grpc.UnaryServerInfo{FullMethod: "/shop.v1.Prices/" + name}
			return intercept(ctx, id, info, func(ctx context.Context, id any) (any, error) { return procedure(ctx, id.(*number)) })
		}
		description.Methods = append(description.Methods, grpc.MethodDesc{MethodName: name, Handler: handle})
	}
	server := grpc.NewServer(grpc.UnaryInterceptor(grpcInterceptor(s.set)))
	server.RegisterService(description, nil)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	go server.Serve(listener)
	t.Cleanup(server.Stop)

	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return func(procedure string) int64 {
		cents := new(number)
		must(t, conn.Invoke(t.Context(), "/shop.v1.Prices/"+procedure, wrapperspb.Int64(1), cents))
		return cents.Value
	}
}

func serveJobs(t *testing.T, s *priceService) priceClient {
	return func(procedure string) int64 {
		var cents *number
		call := func(ctx context.Context) (err error) {
			cents, err = s.procedures()[procedure](ctx, wrapperspb.Int64(1))
			return err
		}
		if procedure == "GetPrice" {
			must(t, s.set.Read(t.Context(), call))
		} else {
			must(t, runJob(t.Context(), s.set, call, func() {}))
		}
		return cents.Value
	}
}

func TestExistingService_CachesReadsAndSeesWritesWithoutREST(t *testing.T) {
	db, server := openDB(t), redistest.Start(t)
	writer, reader := startPriceService(t, db, server), startPriceService(t, db, server)
	want := int64(100)
	for name, serve := range map[string]func(*testing.T, *priceService) priceClient{"Connect": serveConnect, "gRPC": serveGRPC, "job": serveJobs} {
		write, read := serve(t, writer), serve(t, reader)
		for range 20 {
			writer.awaitCached(t, func() { write("GetPrice") })
			reader.awaitCached(t, func() { read("GetPrice") })
			want++
			before := writer.queries.Load()
			written := write("RaisePrice")
			if got := read("GetPrice"); written != want || got != want || writer.queries.Load() != before+1 {
				t.Fatalf("%s: wrote %d after %d queries, and read %d; want %d", name, written, writer.queries.Load()-before, got, want)
			}
		}
	}
}

func TestExistingService_KeepsTenantsAndTransactionsApart(t *testing.T) {
	db := openDB(t)
	s := startPriceService(t, db, redistest.Start(t))
	expect := func(tenant string, db DBTX, want string) {
		t.Helper()
		var got string
		err := s.set.Read(context.WithValue(t.Context(), tenantKey{}, tenant), func(ctx context.Context) (err error) {
			got, err = s.name(ctx, db, 1)
			return err
		})
		if got != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
	s.awaitCached(t, func() { expect("a/", db, "a/kite") })
	tx, err := db.Begin(t.Context())
	must(t, err)
	_, err = tx.Exec(t.Context(), "UPDATE products SET name = 'rolled back'")
	must(t, err)
	expect("a/", tx, "a/rolled back")
	expect("b/", tx, "b/rolled back")
	must(t, tx.Rollback(t.Context()))
	expect("b/", db, "b/kite")
}

func verifyInShadowMode(t testing.TB, set *tables.Set) {
	for _, c := range set.Client().Caches() {
		if err := c.SetMode(cache.ModeShadow); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		if cachetest.Verify(t, set.Client()) == 0 {
			t.Error("no result was compared")
		}
		set.Close()
	})
}

func writeAndVerify(t testing.TB, set *tables.Set, read, write func(context.Context) error) error {
	err := errors.Join(set.Read(t.Context(), read), set.Write(t.Context(), write), set.Read(t.Context(), read))
	if cachetest.Verify(t, set.Client()) == 0 {
		t.Error("no result was compared")
	}
	return err
}

// recordingTest keeps the cleanup and the errors of a test.
type recordingTest struct {
	testing.TB
	cleanup func()
	errors  string
}

func (r *recordingTest) Cleanup(f func()) { r.cleanup = f }

func (r *recordingTest) Error(args ...any) { r.errors += fmt.Sprint(args...) }

func (r *recordingTest) Errorf(format string, args ...any) { r.errors += fmt.Sprintf(format, args...) }

func TestExistingService_TestsBelowHTTPReadNoStaleRowAndFindAWrongDeclaration(t *testing.T) {
	for table, want := range map[string]string{"products": "", "accounts": "is stale"} {
		db := openDB(t)
		set, err := tables.New(openClient(t, redistest.Start(t)))
		must(t, err)
		s := &priceService{db: db}
		s.price = tables.Wrap(set, "price", func(ctx context.Context, id *number) (*number, error) {
			cents := new(number)
			return cents, db.QueryRow(ctx, "SELECT cents FROM products WHERE id = $1", id.Value).Scan(&cents.Value)
		}, tables.Table(table), tables.Copy(proto.Clone))
		f, err := pgfeed.New(pgfeed.Config{ConnString: db.Config().ConnString(), Slot: "shop"})
		must(t, err)
		must(t, set.Start(t.Context(), f))
		each, shadow := &recordingTest{TB: t}, &recordingTest{TB: t}

		read := func(ctx context.Context) error {
			_, err := s.price(ctx, wrapperspb.Int64(1))
			return err
		}
		must(t, writeAndVerify(each, set, read, func(ctx context.Context) error {
			_, err := s.raise(ctx, wrapperspb.Int64(1))
			return err
		}))

		verifyInShadowMode(shadow, set)
		for cents := int64(102); cents <= 120; cents++ {
			if got, err := s.raise(t.Context(), wrapperspb.Int64(1)); got.GetValue() != cents {
				t.Errorf("got %v, %v; want %d", got, err, cents)
			}
		}
		must(t, set.Sync(t.Context()))
		must(t, read(t.Context()))
		shadow.cleanup()
		for _, got := range []string{each.errors, shadow.errors} {
			if !strings.Contains(got, want) || want == "" && got != "" {
				t.Errorf("with %s declared: %q", table, got)
			}
		}
	}
}

func TestExistingService_TestsThatHaveCachedNothingFail(t *testing.T) {
	set, err := tables.New(openClient(t, redistest.Start(t)))
	must(t, err)
	price := tables.Wrap(set, "price", func(int64) (int64, error) { return 100, nil }, tables.Key("products", "id"))
	must(t, set.Start(t.Context(), nil))
	each, shadow := &recordingTest{TB: t}, &recordingTest{TB: t}
	_, err = price(1) // outside a reader
	must(t, err)
	nothing := func(context.Context) error { return nil }
	must(t, writeAndVerify(each, set, nothing, nothing))
	verifyInShadowMode(shadow, set)
	shadow.cleanup()
	if each.errors == "" || shadow.errors == "" {
		t.Errorf("got %q and %q", each.errors, shadow.errors)
	}
}
