package frameworks

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/XSAM/otelsql"
	"github.com/exaring/otelpgx"
	"github.com/gin-gonic/gin"
	fiberotel "github.com/gofiber/contrib/v3/otel"
	"github.com/gofiber/fiber/v3"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"
	"github.com/uptrace/opentelemetry-go-extra/otelgorm"
	"go.opentelemetry.io/contrib/instrumentation/github.com/gin-gonic/gin/otelgin"
	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/baggage"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/pgtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

type (
	slogKey struct{}
	zapKey  struct{}
	dbKey   struct{}
)

// withLoggers adds what the middleware of a service does.
func withLoggers(ctx context.Context) context.Context {
	bag, _ := baggage.Parse("plan=free")
	ctx = context.WithValue(baggage.ContextWithBaggage(ctx, bag), slogKey{}, slog.New(slog.NewTextHandler(io.Discard, nil)))
	ctx = context.WithValue(ctx, zapKey{}, zap.NewNop().Sugar())
	return zerolog.New(io.Discard).WithContext(ctx)
}

func logQuery(ctx context.Context) {
	ctx.Value(slogKey{}).(*slog.Logger).InfoContext(ctx, "query", "plan", baggage.FromContext(ctx).Member("plan").Value())
	ctx.Value(zapKey{}).(*zap.SugaredLogger).Info("query")
	zerolog.Ctx(ctx).Info().Ctx(ctx).Msg("query")
}

// tracedServers each serve one request with a function.
var tracedServers = map[string]func(*testing.T, func(context.Context)){
	"http": func(t *testing.T, handle func(context.Context)) {
		requestFrom(t, otelhttp.NewHandler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { handle(r.Context()) }), "get"))
	},
	"gin": func(t *testing.T, handle func(context.Context)) {
		gin.SetMode(gin.ReleaseMode)
		router := gin.New()
		router.ContextWithFallback = true
		router.Use(otelgin.Middleware("shop"))
		router.GET("/", func(c *gin.Context) { handle(c) })
		requestFrom(t, router)
	},
	"Fiber": func(t *testing.T, handle func(context.Context)) {
		app := fiber.New()
		app.Use(fiberotel.Middleware())
		app.Get("/", func(c fiber.Ctx) error {
			handle(c.Context())
			return nil
		})
		response, err := app.Test(httptest.NewRequest("GET", "/", nil), fiber.TestConfig{})
		must(t, err)
		must(t, response.Body.Close())
	},
	"gRPC": func(t *testing.T, handle func(context.Context)) {
		server := grpc.NewServer(grpc.StatsHandler(otelgrpc.NewServerHandler()), grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			handle(stream.Context())
			return stream.SendMsg(new(emptypb.Empty))
		}))
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		go server.Serve(listener)
		defer server.Stop()
		conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		must(t, err)
		defer conn.Close()
		must(t, conn.Invoke(t.Context(), "/shop.v1.Users/Get", new(emptypb.Empty), new(emptypb.Empty)))
	},
}

func requestFrom(t *testing.T, handler http.Handler) {
	server := httptest.NewServer(handler)
	defer server.Close()
	response, err := server.Client().Get(server.URL)
	must(t, err)
	must(t, response.Body.Close())
}

func openGORM(t *testing.T, url string) *gorm.DB {
	db, err := gorm.Open(postgres.Open(url), &gorm.Config{Logger: logger.NewSlogLogger(slog.New(slog.NewTextHandler(io.Discard, nil)), logger.Config{LogLevel: logger.Info})})
	must(t, err)
	pool, err := db.DB()
	must(t, err)
	t.Cleanup(func() { pool.Close() })
	pool.SetMaxIdleConns(0)
	return db
}

// tracedQueries returns a query for each driver. Each opens a connection, which reads the context too.
func tracedQueries(t *testing.T, url string) map[string]func(context.Context, *string) error {
	const query = "SELECT 'Ada'"
	config, err := pgxpool.ParseConfig(url)
	must(t, err)
	config.ConnConfig.Tracer = otelpgx.NewTracer()
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	must(t, err)
	t.Cleanup(pool.Close)

	db, err := otelsql.Open("pgx", url)
	must(t, err)
	t.Cleanup(func() { db.Close() })
	db.SetMaxIdleConns(0)

	orm := openGORM(t, url)
	must(t, orm.Use(otelgorm.NewPlugin()))
	return map[string]func(context.Context, *string) error{
		"pgx": func(ctx context.Context, name *string) error {
			pool.Reset()
			return pool.QueryRow(ctx, query).Scan(name)
		},
		"sql":  func(ctx context.Context, name *string) error { return db.QueryRowContext(ctx, query).Scan(name) },
		"GORM": func(ctx context.Context, name *string) error { return orm.WithContext(ctx).Raw(query).Find(name).Error },
	}
}

func TestContext_TracesAndLoggersNeedNoDeclaration(t *testing.T) {
	spans := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)))
	for driver, query := range tracedQueries(t, pgtest.Start(t).URL) {
		for server, serve := range tracedServers {
			t.Run(driver+" behind "+server, func(t *testing.T) {
				s := newService(t)
				load := func(ctx context.Context, _ int) (name string, err error) {
					logQuery(ctx)
					before := len(spans.Started())
					err = query(ctx, &name)
					if len(spans.Started()) == before {
						t.Error("the query has no span")
					}
					return name, err
				}
				users, other := newInstance(t, s, load, hour), newInstance(t, s, load, hour)
				var got []string
				for range 3 {
					serve(t, func(ctx context.Context) {
						name, err := users.Get(withLoggers(ctx), 1)
						got = append(got, fmt.Sprint(name, " ", err))
					})
				}
				found := users.Client().Check(t.Context())
				if loads := users.Stats().Loads; loads != 1 || len(found) != 0 || fmt.Sprint(got) != "[Ada <nil> Ada <nil> Ada <nil>]" {
					t.Errorf("got %v after %d loads, with the findings %v", got, loads, found)
				}
				redistest.Eventually(t, "an instance that has loaded nothing finds the row", func() bool {
					_, err := other.GetCached(t.Context(), 1)
					return err == nil
				})
			})
		}
	}
}

// A *gorm.DB has Commit and Rollback outside a transaction too, which would keep such a service from being cached.
func TestContext_ADeclarationCoversTheHandleOfGORMButNotItsTransaction(t *testing.T) {
	db := openGORM(t, pgtest.Start(t).URL)
	must(t, db.Exec("CREATE TABLE names AS SELECT 'Ada' AS name").Error)
	users := newInstance(t, newService(t), func(ctx context.Context, _ int) (name string, err error) {
		err = ctx.Value(dbKey{}).(*gorm.DB).WithContext(ctx).Raw("SELECT name FROM names").Scan(&name).Error
		return name, err
	}, hour)
	users.Client().AllowContextKey(dbKey{})
	expect := func(db *gorm.DB, want string, loads uint64) {
		t.Helper()
		if got, err := users.Get(context.WithValue(t.Context(), dbKey{}, db), 1); got != want || users.Stats().Loads != loads {
			t.Errorf("got %q, %v after %d loads; want %q after %d", got, err, users.Stats().Loads, want, loads)
		}
	}
	tx := db.Begin()
	defer tx.Rollback()
	must(t, tx.Exec("UPDATE names SET name = 'uncommitted'").Error)
	expect(tx, "uncommitted", 1)
	expect(db.WithContext(t.Context()), "Ada", 2)
	expect(db, "Ada", 2)
	expect(tx.WithContext(t.Context()), "uncommitted", 3)
	if r, _ := users.GetResult(context.WithValue(t.Context(), dbKey{}, tx), 1); r.Why != cache.WhyPrivate {
		t.Errorf("got %+v", r)
	}
}
