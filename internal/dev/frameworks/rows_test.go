package frameworks

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"
	_ "time/tzdata"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/lib/pq"
	"github.com/shopspring/decimal"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/pgtest"
)

const createOrders = `
CREATE TABLE orders (id int, code uuid, price numeric(12, 2), note text, at timestamptz, wall timestamp, day date, deleted_at timestamptz, attrs jsonb);
INSERT INTO orders VALUES
	(1, gen_random_uuid(), 12.50, 'winter', '2026-01-15 12:00:00.123456+00', '2026-01-15 12:00', '2026-01-15', NULL, '{"size": 42, "tags": ["a & b"]}'),
	(2, gen_random_uuid(), 1000, '<summer>', '2026-07-15 12:00+00', '2026-03-29 01:30', '2026-07-15', '2026-01-15 12:00+00', '{}'),
	(3, gen_random_uuid(), 0, NULL, '0001-01-01 00:00+00', '0001-01-01', '1800-01-01', NULL, NULL),
	(4, gen_random_uuid(), -0.05, '', '1800-06-01 00:00+00', '1970-01-01', '9999-12-31', now(), '{"a": null}'),
	(5, gen_random_uuid(), NULL, NULL, now(), now(), now(), NULL, NULL)`

const orderCount = 5

const selectOrder = "SELECT code, price, note, at, wall, day, deleted_at, attrs FROM orders WHERE id = $1"

type (
	pgxOrder struct {
		Code          uuid.UUID
		Price         decimal.NullDecimal
		Note          *string
		At, Wall, Day time.Time
		DeletedAt     *time.Time
		Attrs         map[string]any
	}

	// sqlcOrder has the types that sqlc generates for pgx.
	sqlcOrder struct {
		Code      pgtype.UUID
		Price     pgtype.Numeric
		Note      pgtype.Text
		At        pgtype.Timestamptz
		Wall      pgtype.Timestamp
		Day       pgtype.Date
		DeletedAt pgtype.Timestamptz
		Attrs     []byte
	}

	sqlOrder struct {
		Code          uuid.NullUUID
		Price         sql.Null[decimal.Decimal]
		Note          sql.NullString
		At, Wall, Day time.Time
		DeletedAt     sql.NullTime
		Attrs         json.RawMessage
	}

	gormOrder struct {
		ID            int
		Code          uuid.UUID
		Price         *decimal.Decimal
		Note          *string
		At, Wall, Day time.Time
		DeletedAt     gorm.DeletedAt
		Attrs         map[string]any `gorm:"serializer:json"`
	}

	// entOrder has the layout of a generated entity.
	entOrder struct {
		config `json:"-"`
		sqlOrder
		Edges struct {
			Parent      *entOrder `json:"parent,omitempty"`
			LoadedTypes [1]bool   `json:"-"`
		} `json:"edges"`
		SelectValues entsql.SelectValues `json:"-"`
	}
	config struct {
		driver dialect.Driver
		log    func(...any)
	}
)

const ordersURL = "NEARSIDE_ORDERS_URL"

// A process reads its zone once, so the test runs itself in each. London has the offset of UTC in winter.
func TestRows_ReachRedisInEveryTimeZone(t *testing.T) {
	if url := os.Getenv(ordersURL); url != "" {
		testRows(t, url)
		return
	}
	server := pgtest.Start(t, "timezone=Europe/Berlin")
	server.SQL(t, createOrders)
	for _, zone := range []string{"UTC", "Europe/London", "America/New_York", "Asia/Kolkata", "Africa/Abidjan", "/usr/share/zoneinfo/Australia/Sydney"} {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "TZ="+zone, ordersURL+"="+server.URL)
		if output, err := child.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", zone, err, output)
		}
	}
}

func testRows(t *testing.T, url string) {
	pool, err := pgxpool.New(t.Context(), url)
	must(t, err)
	defer pool.Close()
	reachesRedis(t, "pgx", collect[pgxOrder](pool), func(o pgxOrder) time.Time { return o.At })
	reachesRedis(t, "sqlc", collect[sqlcOrder](pool), func(o sqlcOrder) time.Time { return o.At.Time })

	for _, driver := range []string{"pgx", "postgres"} { // lib/pq returns times in the zone of the server
		db, err := sql.Open(driver, url)
		must(t, err)
		defer db.Close()
		load := func(ctx context.Context, id int) (o sqlOrder, err error) {
			err = db.QueryRowContext(ctx, selectOrder, id).Scan(&o.Code, &o.Price, &o.Note, &o.At, &o.Wall, &o.Day, &o.DeletedAt, (*[]byte)(&o.Attrs))
			return o, err
		}
		reachesRedis(t, "database/sql with "+driver, load, func(o sqlOrder) time.Time { return o.At })
		reachesRedis(t, "ent with "+driver, func(ctx context.Context, id int) (*entOrder, error) {
			o, err := load(ctx, id)
			return &entOrder{config: config{entsql.OpenDB(dialect.Postgres, db), t.Log}, sqlOrder: o}, err
		}, func(o *entOrder) time.Time { return o.At })
	}

	for _, options := range []string{"", "&TimeZone=Asia/Shanghai"} {
		db, err := gorm.Open(postgres.Open(url+options), &gorm.Config{Logger: logger.Discard})
		must(t, err)
		connections, err := db.DB()
		must(t, err)
		defer connections.Close()
		reachesRedis(t, "GORM"+options, func(ctx context.Context, id int) (o gormOrder, err error) {
			err = db.WithContext(ctx).Unscoped().Table("orders").First(&o, id).Error
			return o, err
		}, func(o gormOrder) time.Time { return o.At })
	}
}

func collect[V any](pool *pgxpool.Pool) func(context.Context, int) (V, error) {
	return func(ctx context.Context, id int) (V, error) {
		rows, _ := pool.Query(ctx, selectOrder, id)
		return pgx.CollectOneRow(rows, pgx.RowToStructByPos[V])
	}
}

// reachesRedis checks that a second instance finds each row in Redis, with the same fields and the same rules for its time.
func reachesRedis[V any](t *testing.T, name string, load func(context.Context, int) (V, error), timeOf func(V) time.Time) {
	describe := func(v V) string {
		text, err := json.Marshal(&v)
		return fmt.Sprint(string(text), err, timeOf(v).AddDate(0, 6, 0))
	}
	t.Run(name, func(t *testing.T) {
		s := newService(t)
		first, second := newInstance(t, s, load, hour), newInstance(t, s, load, hour)
		for id := 1; id <= orderCount; id++ {
			want, err := load(t.Context(), id)
			must(t, err)
			_, err = first.Get(t.Context(), id)
			must(t, err)
			got, err := second.GetResult(t.Context(), id)
			if err != nil || got.Tier != cache.TierRedis || describe(got.Value) != describe(want) {
				t.Errorf("row %d from %v: %v\ngot  %s\nwant %s\n%s", id, got.Tier, err, describe(got.Value), describe(want), &s.log)
			}
		}
	})
}
