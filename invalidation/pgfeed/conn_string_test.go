package pgfeed_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

func TestNew_MalformedConnStringHidesThePassword(t *testing.T) {
	for text, cause := range map[string]string{
		"password = secret port=x":                               "invalid port",
		"password='x secret":                                     "keyword/value",
		`password='x\' secret' port=x`:                           "invalid port",
		"password=x secret":                                      "keyword/value",
		"password=x secret port=5432":                            "invalid",
		"user= password=secret":                                  "another setting",
		"dbname=postgres://app:secret@db/shop":                   "another setting",
		"user=app;pwd=secret":                                    "another setting",
		"host=db;Password=secret":                                "another setting",
		"target_session_attrs= password=secret":                  "target_session_attrs",
		"host=db sslmode=verify-ca sslrootcert= password=secret": "no such file",
		" postgres://app:secret@db/shop?sslmode=require":         "another setting",
		"postgres://app:secret/x@db/shop":                        "invalid",
		"postgres://app:1234/secret@db/shop":                     "invalid",
		"postgres://app:x@y/secret@db/shop":                      "invalid",
		"postgres://app:secret%zz@db/shop":                       "URL",
	} {
		_, err := pgfeed.New(pgfeed.Config{Slot: "shop", ConnString: text})
		if _, ok := errors.AsType[*cache.ConfigError](err); !ok || !strings.Contains(err.Error(), cause) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", text, err)
		}
	}
	_, err := pgfeed.New(pgfeed.Config{Slot: "shop", ConnString: "port=x"})
	if _, ok := errors.AsType[*pgconn.ParseConfigError](err); !ok {
		t.Errorf("%v does not wrap the error of pgx", err)
	}
}

func TestNew_AcceptsUnusualConnStrings(t *testing.T) {
	for _, text := range []string{
		"postgres://app%40corp:a%2Fb%40c@db:5432/shop?application_name=a@b&options=-c%20search_path%3Dshop",
		"postgres://db:5432/shop@eu",
		"options='-c app.require_password=off'",
		"postgres://db:5432/shop?user=app@corp",
		"postgres://app:secret@db:5432/shop@eu",
		"user=app@corp password='a b=/@' host=/run/postgresql@15 shop.tenant=acme",
	} {
		if _, err := pgfeed.New(pgfeed.Config{Slot: "shop", ConnString: text}); err != nil {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// A hook can set a dialer that understands such a host.
func TestNew_AcceptsTheHostOfATunnel(t *testing.T) {
	hook := pgfeed.ConnectFunc(func(context.Context, *pgx.ConnConfig) error { return nil })
	for text, accepted := range map[string]bool{
		"host=deploy@bastion":               true,
		"host=ssh://deploy@bastion/db":      true,
		"host=deploy:secret@bastion":        false,
		"host=db,deploy:secret@bastion":     false,
		"host=wss://proxy/db?auth=secret":   false,
		"postgres://app:x@y/secret@db/shop": false,
	} {
		_, err := pgfeed.New(pgfeed.Config{Slot: "shop", ConnString: text, BeforeConnect: hook})
		if (err == nil) != accepted || err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestRun_RefusesAHostWithAPasswordFromTheHook(t *testing.T) {
	w := newWorld(t)
	tunnel := pgfeed.ConnectFunc(func(_ context.Context, config *pgx.ConnConfig) error {
		config.Host = "deploy:secret@127.0.0.1"
		return nil
	})
	f, err := pgfeed.New(pgfeed.Config{ConnString: w.postgres.URL, BeforeConnect: tunnel, Slot: "shop"})
	if err != nil {
		t.Fatal(err)
	}
	pgfeed.Keys(f, "products", w.process(t).products, byID)
	if err := f.Run(t.Context()); !errors.Is(err, feed.ErrSetup) || strings.Contains(err.Error(), "secret") {
		t.Errorf("Run returned %v", err)
	}
}
