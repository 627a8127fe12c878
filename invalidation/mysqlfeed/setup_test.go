package mysqlfeed_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/mysqltest"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

func TestNew_RejectsInvalidInput(t *testing.T) {
	for _, dsn := range []string{
		"", "mysql://app:secret@db:3306/shop", "app:secret@tcp(db", "app:secret@/shop?tls=unknown",
		"app:secret/x@tcp(host)", "app:x@secret/x@tcp(host)", "app:x/secret%@tcp(host)", "app:secret(x)/x@tcp(host)", "app:x@tcp/secret@tcp(host)",
		"app:secrettcp(host)/shop", "app@tcp(host)/shop?password=secret", "mysql+pymysql://app:secret@db/shop",
	} {
		_, err := mysqlfeed.New(mysqlfeed.Config{DSN: dsn, Name: "My Shop"})
		if _, ok := errors.AsType[*cache.ConfigError](err); !ok || !strings.Contains(err.Error(), "Config.DSN") || !strings.Contains(err.Error(), "Config.Name") || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v", dsn, err)
		}
	}
}

// mysql.RegisterDialContext accepts any name for a network.
func TestNew_AcceptsTheNetworkOfATunnel(t *testing.T) {
	for _, dsn := range []string{"app:secret@ssh://bastion(db:3306)/shop", "app:secret@tunnel:1(db:3306)/shop"} {
		if _, err := mysqlfeed.New(mysqlfeed.Config{DSN: dsn, Name: "shop"}); err != nil {
			t.Errorf("%q: %v", dsn, err)
		}
	}
}

// refuses checks that a feed of the table fails with a setup error, and returns its text.
func (p *process) refuses(t *testing.T, dsn, table, want string) string {
	t.Helper()
	f := p.newFeed(t, mysqlfeed.Config{DSN: dsn})
	mysqlfeed.Keys(f, table, p.products, byID)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	err := f.Run(ctx)
	if !errors.Is(err, feed.ErrSetup) || !strings.Contains(err.Error(), want) {
		t.Fatalf("%s: Run = %v, want %q", table, err, want)
	}
	return err.Error()
}

// follow runs the statements that a setup error advises.
func (p *process) follow(t *testing.T, message string) {
	t.Helper()
	for line := range strings.Lines(message) {
		if i := strings.LastIndex(line, " run "); i >= 0 {
			p.SQL(t, strings.TrimSpace(line[i+len(" run "):]))
		}
	}
}

func TestSetup_ErrorsGiveWorkingRemedies_Long(t *testing.T) {
	w := newWorld(t, "--binlog-format=MIXED", "--binlog-row-image=MINIMAL", "--binlog-row-metadata=MINIMAL")
	w.SQL(t, `CREATE TABLE shops (id BIGINT PRIMARY KEY); ALTER TABLE products ADD shop BIGINT, ADD FOREIGN KEY (shop) REFERENCES shops (id) ON DELETE CASCADE;
		CREATE VIEW names AS SELECT * FROM products; CREATE USER app IDENTIFIED BY 'secret'`)
	p, app := w.process(t), w.DSN("app:secret")
	p.follow(t, p.refuses(t, "", "products", "binlog_row_metadata = 'FULL'"))

	p.refuses(t, w.DSN("app:wrong"), "products", "check Config.DSN")
	p.refuses(t, app, "products", "GRANT SELECT")
	w.SQL(t, "GRANT SELECT ON marks TO app")
	p.follow(t, p.refuses(t, app, "marks", "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO `app`@`%`"))
	w.SQL(t, "REVOKE REPLICATION SLAVE ON *.* FROM app")
	p.follow(t, p.refuses(t, app, "marks", "GRANT REPLICATION SLAVE"))
	p.follow(t, p.refuses(t, app, "products", "GRANT SELECT ON `shop`.`products`"))
	p.follow(t, p.refuses(t, app, "products", "GRANT SELECT ON `shop`.`shops`"))
	w.SQL(t, "GRANT SELECT ON names TO app")
	for _, dsn := range []string{"", app} {
		p.refuses(t, dsn, "names", "is a view")
	}
	p.refuses(t, "", "nothing", "there is no table")
	p.refuses(t, "", `"products"`, "not a table name")
	p.refuses(t, "root@tcp("+w.Addr+")/", "products", "has no database")
	p.refuses(t, "root@cloudsql(x)/shop", "products", "DialFunc")
	if mysqltest.MariaDB() { // the user has that plugin
		p.refuses(t, app+"?tls=preferred&allowNativePasswords=false", "products", "native password")
	} else {
		w.SQL(t, "SET GLOBAL gtid_mode = ON_PERMISSIVE")
		p.refuses(t, "", "products", "replication-mode-change-online-enable-gtids.html")
		w.SQL(t, "SET GLOBAL gtid_mode = ON")
	}

	w.DB.SetMaxIdleConns(0) // older sessions keep the former settings
	p.start(t, mysqlfeed.Config{DSN: app + "?parseTime=true&autocommit=0&sql_mode=ANSI&sql_select_limit=1&tls=preferred"})
	p.apply(t, step{sql: "UPDATE products SET name = NEW"})
}

func TestRun_OnAReadOnlyServerWaitsUntilItIsWritable_Long(t *testing.T) {
	w := newWorld(t, "--read-only")
	p := w.process(t)
	p.run(t, mysqlfeed.Config{})
	p.awaitFinding(t, "read-only server")
	w.SQL(t, "SET GLOBAL read_only = OFF")
	feedtest.Eventually(t, "the feed catches up", func() bool { return p.feed.Stats().CaughtUp })
}

func TestSetup_NeedsTheLog_Long(t *testing.T) {
	for option, want := range map[string]string{"--skip-log-bin": "add log_bin", "--binlog-ignore-db=shop": "binlog-ignore-db", "--binlog-do-db=other": "binlog-do-db"} {
		t.Run(option, func(t *testing.T) { newWorld(t, option).process(t).refuses(t, "", "products", want) })
	}
}

func TestBeforeConnect_SuppliesExpiringPasswords_Long(t *testing.T) {
	w := newWorld(t)
	w.SQL(t, "CREATE USER app IDENTIFIED BY 'first'; GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO app")
	var password atomic.Value
	password.Store("first")
	p := w.process(t).start(t, mysqlfeed.Config{DSN: w.DSN("app"), BeforeConnect: func(_ context.Context, config *mysql.Config) error {
		config.TLSConfig = flavor("skip-verify", "false") // only MySQL generates a certificate
		if config.Passwd = password.Load().(string); config.Passwd == "" {
			return io.ErrNoProgress
		}
		return nil
	}})
	password.Store("")
	w.SQL(t, "ALTER USER app IDENTIFIED BY 'second'"+flavor(" REQUIRE SSL", ""))
	for _, id := range w.column(t, "SELECT id FROM information_schema.processlist WHERE user = 'app'") {
		w.Try(t, "KILL "+id)
	}
	feedtest.Eventually(t, "the error of the hook is reported", func() bool { return errors.Is(p.feed.Stats().Problem, io.ErrNoProgress) })
	password.Store("second")
	p.change(t, "UPDATE products SET name = 'new'")
}
