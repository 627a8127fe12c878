package mysqlfeed_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/mysqltest"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

const grantFeed = "GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO app"

// The server locks the account at the third failure, and the application still needs it with the new password.
func TestProbe_DoesNotLockTheAccountAfterARotation_Long(t *testing.T) {
	w := newWorld(t, "--loose-max-password-errors=3")
	w.SQL(t, "CREATE USER app IDENTIFIED BY 'first'"+flavor(" FAILED_LOGIN_ATTEMPTS 3 PASSWORD_LOCK_TIME 1", "")+";"+grantFeed)
	p := w.process(t).start(t, mysqlfeed.Config{DSN: w.DSN("app:first")})
	for range 2 {
		w.process(t).start(t, mysqlfeed.Config{DSN: w.DSN("app:first")})
	}
	w.SQL(t, "ALTER USER app IDENTIFIED BY 'second'")
	p.awaitFinding(t, "cannot open a new connection") // after three probes
	must(t, mysqltest.Open(t, w.DSN("app:second")).Ping())
	p.change(t, "UPDATE products SET name = 'new'")
}

func TestProbe_IsReportedWhileTheNewPrimaryFails_Long(t *testing.T) {
	for _, fault := range []string{"refuses the login", "is unreachable"} {
		t.Run(fault, func(t *testing.T) {
			w := newWorld(t)
			w.SQL(t, "CREATE USER app IDENTIFIED BY 'secret';"+grantFeed)
			promoted := mysqltest.Start(t)
			if fault == "is unreachable" {
				promoted.Kill()
			}
			var primary atomic.Pointer[mysqltest.Server]
			primary.Store(w.Server)
			p := w.process(t).start(t, mysqlfeed.Config{DSN: w.DSN("app:secret"), BeforeConnect: func(_ context.Context, config *mysql.Config) error {
				config.DialFunc = func(ctx context.Context, network, _ string) (net.Conn, error) {
					return new(net.Dialer).DialContext(ctx, network, primary.Load().Addr)
				}
				return nil
			}})
			primary.Store(promoted)
			p.awaitFinding(t, "it may be following a former primary")
			primary.Store(w.Server)
			feedtest.Eventually(t, "the finding clears", func() bool { return !strings.Contains(p.findings(t), "former primary") })
		})
	}
}

// The server asks the client to switch to the plugin of the user. MariaDB has no SHA-2 plugin.
func TestLogin_WithALongPasswordAndAnotherPlugin_Long(t *testing.T) {
	const password = "a-password-of-more-than-twenty-characters"
	plugins := map[string]string{"sha256_password": "caching_sha2_password", "caching_sha2_password": "sha256_password"} // by the default
	if mysqltest.MariaDB() {
		plugins = map[string]string{"": "mysql_native_password"}
	}
	for standard, plugin := range plugins {
		t.Run(plugin, func(t *testing.T) {
			w := newWorld(t, "--loose-default-authentication-plugin="+standard) // ignored from 8.4
			w.SQL(t, "CREATE USER app IDENTIFIED WITH "+plugin+flavor(" BY '"+password+"';", " USING PASSWORD('"+password+"');")+grantFeed)
			w.process(t).start(t, mysqlfeed.Config{DSN: w.DSN("app:" + password)}).change(t, "UPDATE products SET name = 'new'")
		})
	}
}
