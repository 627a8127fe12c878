package pgfeed_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// start runs a feed of products with the given configuration until it has caught up.
func (p *process) start(t *testing.T, config pgfeed.Config, key func(pgfeed.Row) (int64, error)) *pgfeed.Feed {
	t.Helper()
	config.Slot, config.Logger = "shop", slog.New(slog.DiscardHandler)
	f, err := pgfeed.New(config)
	if err != nil {
		t.Fatal(err)
	}
	pgfeed.Keys(f, "products", p.products, key)
	feedtest.Run(t, f)
	awaitCaughtUp(t, f)
	return f
}

// role creates a superuser with the given settings, and returns its URL.
func (w *world) role(t *testing.T, settings ...string) string {
	t.Helper()
	w.postgres.SQL(t, "CREATE ROLE app LOGIN SUPERUSER")
	for _, setting := range settings {
		w.postgres.SQL(t, "ALTER ROLE app SET "+setting)
	}
	return strings.Replace(w.postgres.URL, "postgres@", "app@", 1)
}

func TestConnect_OverridesSettingsThatStallTheFeed(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	settings := []string{
		"statement_timeout = 1", "idle_session_timeout = 200", "idle_in_transaction_session_timeout = 1", "wal_sender_timeout = 1",
		"default_transaction_read_only = on", "default_transaction_isolation = serializable", "standard_conforming_strings = off",
	}
	rows := 1000
	if w.postgres.SQL(t, "SHOW server_version_num") >= "17" {
		settings, rows = append(settings, "transaction_timeout = 100"), 600_000
	}
	p := w.process(t)
	var connections atomic.Int64
	count := func(context.Context, *pgx.ConnConfig) error { connections.Add(1); return nil }
	p.start(t, pgfeed.Config{ConnString: w.role(t, settings...), BeforeConnect: pgfeed.ConnectFunc(count)}, byID)
	before := connections.Load()
	p.get(t, 101)
	w.postgres.SQL(t, fmt.Sprintf("INSERT INTO products SELECT n, 'new' FROM generate_series(101, %d) n", rows))
	p.awaitName(t, 101, "new")
	w.awaitCheckpoint(t)
	if n := connections.Load() - before; n > 0 {
		t.Errorf("the feed reconnected %d times", n)
	}
}

func TestConnect_OnlyConnStringChangesTheTextOfKeys(t *testing.T) {
	t.Parallel()
	for option, want := range map[string]string{
		"":                       `2026-12-28|2026-12-28 13:00:00+01|1 day|\x01|0.30000000000000004`,
		"&datestyle=SQL,MDY":     `12/28/2026|12/28/2026 13:00:00 CET|1 day|\x01|0.30000000000000004`,
		"&timezone=Asia/Kolkata": `2026-12-28|2026-12-28 17:30:00+05:30|1 day|\x01|0.30000000000000004`,
	} {
		w := newWorld(t, "timezone=Europe/Berlin", "log_timezone=Europe/Berlin", "DateStyle=German")
		w.postgres.SQL(t, `ALTER TABLE products ADD a date, ADD b timestamptz, ADD c interval, ADD d bytea, ADD e float8;
			ALTER DATABASE postgres SET bytea_output = escape`)
		role := w.role(t, "TimeZone = 'Asia/Tokyo'", "extra_float_digits = 0")
		seen := make(chan string, 1)
		w.process(t).start(t, pgfeed.Config{ConnString: role + option}, func(r pgfeed.Row) (int64, error) {
			var texts []string
			for _, column := range []string{"a", "b", "c", "d", "e"} {
				text, _ := r.Lookup(column)
				texts = append(texts, text)
			}
			seen <- strings.Join(texts, "|")
			return byID(r)
		})
		w.postgres.SQL(t, "ALTER SYSTEM SET IntervalStyle = iso_8601") // while the feed runs
		w.postgres.SQL(t, "SELECT pg_reload_conf()")
		w.awaitSQL(t, "SHOW IntervalStyle", "iso_8601")
		w.postgres.SQL(t, `INSERT INTO products VALUES (0, '', '2026-12-28', '2026-12-28 12:00Z', '1 day', '\x01', 0.1::float8 + 0.2)`)
		if got := <-seen; got != want {
			t.Errorf("%q: got %s, want %s", option, got, want)
		}
	}
}

func TestLogin_IsNotRepeatedAfterARefusal(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	role := w.role(t)
	if err := os.WriteFile(w.postgres.DataDir()+"/pg_hba.conf", []byte("host all app all password\nhost all all all trust\n"), 0); err != nil {
		t.Fatal(err)
	}
	w.postgres.SQL(t, "ALTER ROLE app PASSWORD 'first'; SELECT pg_reload_conf()")
	var password atomic.Value
	password.Store("first")
	var attempts, dials atomic.Int64
	p := w.process(t)
	f := p.start(t, pgfeed.Config{ConnString: role, BeforeConnect: pgfeed.ConnectFunc(func(_ context.Context, config *pgx.ConnConfig) error {
		attempts.Add(1)
		config.Password = password.Load().(string)
		config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			dials.Add(1)
			return new(net.Dialer).DialContext(ctx, network, address)
		}
		return nil
	})}, byID)

	w.postgres.SQL(t, "ALTER ROLE app PASSWORD 'second'")
	w.postgres.SQL(t, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'")
	p.awaitFinding(t, "this login is not repeated before")
	dialed, attempted := dials.Load(), attempts.Load()
	feedtest.Eventually(t, "the feed retries", func() bool { return attempts.Load() > attempted+2 })
	if n := dials.Load() - dialed; n > 0 {
		t.Errorf("%d further logins with the refused password", n)
	}
	password.Store("second")
	feedtest.Eventually(t, "the feed recovers", func() bool { return f.Stats().Problem == nil })
}

func TestBeforeConnect_SuppliesExpiringPasswords(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	role := w.role(t)
	if err := os.WriteFile(w.postgres.DataDir()+"/pg_hba.conf", []byte("host all app all password\nhost all all all trust\n"), 0); err != nil {
		t.Fatal(err)
	}
	w.postgres.SQL(t, "ALTER ROLE app PASSWORD 'first'; SELECT pg_reload_conf()")
	var password atomic.Value
	password.Store("first")
	p := w.process(t)
	f := p.start(t, pgfeed.Config{ConnString: role, BeforeConnect: pgfeed.ConnectFunc(func(_ context.Context, config *pgx.ConnConfig) error {
		if config.Password = password.Load().(string); config.Password == "" {
			return io.ErrNoProgress
		}
		return nil
	})}, byID)

	password.Store("")
	w.postgres.SQL(t, "ALTER ROLE app PASSWORD 'second'")
	w.postgres.SQL(t, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'")
	feedtest.Eventually(t, "the error of the hook is reported", func() bool { return errors.Is(f.Stats().Problem, io.ErrNoProgress) })
	p.get(t, 1)
	password.Store("second")
	w.postgres.SQL(t, "UPDATE products SET name = 'new'")
	p.awaitName(t, 1, "new")
}

// proxy returns the URL of a proxy that announces its own process IDs, and removes the given startup parameters.
func (w *world) proxy(t *testing.T, ignored ...string) string {
	t.Helper()
	return w.proxyWith(t, func(client io.Writer, server io.Reader) { io.Copy(client, server) }, ignored...)
}

// proxyWith is proxy with a function that relays the server's messages after the handshake.
func (w *world) proxyWith(t *testing.T, relay func(client io.Writer, server io.Reader), ignored ...string) string {
	t.Helper()
	target, err := url.Parse(w.postgres.URL)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() { listener.Close(); running.Wait() })
	serve := func(client net.Conn) {
		defer client.Close()
		message, _ := pgproto3.NewBackend(client, client).ReceiveStartupMessage()
		startup, ok := message.(*pgproto3.StartupMessage)
		if !ok {
			return
		}
		server, err := net.Dial("tcp", target.Host)
		if err != nil {
			return
		}
		defer server.Close()
		for _, name := range ignored {
			delete(startup.Parameters, name)
		}
		frontend := pgproto3.NewFrontend(server, server)
		frontend.Send(startup)
		for err, ready := frontend.Flush(), false; err == nil && !ready; {
			reply, err := frontend.Receive()
			if err != nil {
				return
			}
			if key, ok := reply.(*pgproto3.BackendKeyData); ok {
				key.ProcessID += 1 << 24
			}
			_, ready = reply.(*pgproto3.ReadyForQuery)
			data, _ := reply.Encode(nil)
			client.Write(data)
		}
		running.Go(func() { io.Copy(server, client); server.Close() })
		relay(client, server)
	}
	running.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			running.Go(func() { serve(client) })
		}
	})
	return strings.Replace(w.postgres.URL, target.Host, listener.Addr().String(), 1)
}

func TestProxy_WorksOnlyWithReplication(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p := w.process(t)
	p.refuses(t, w.proxy(t, "replication"), "products", "PgBouncer")

	proxy := w.proxy(t)
	w.postgres.SQL(t, "CREATE ROLE plain LOGIN")
	p.refuses(t, strings.Replace(proxy, "postgres@", "plain@", 1), "products", "ALTER ROLE plain REPLICATION")

	p.start(t, pgfeed.Config{ConnString: proxy}, byID)
	p.get(t, 1)
	w.postgres.SQL(t, "UPDATE products SET name = 'new'")
	p.awaitName(t, 1, "new")
	w.awaitCheckpoint(t)
}
