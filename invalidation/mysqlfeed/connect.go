package mysqlfeed

import (
	"context"
	"crypto/tls"
	"database/sql"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-sql-driver/mysql"

	"github.com/go-nearside/nearside/internal/login"
)

// timeout bounds a query, a connection attempt and the silence of the binary log connection.
const timeout = 10 * time.Second

// connector opens connections: for queries with the application's driver, so that the DSN has its usual meaning,
// and for the binary log with go-mysql.
type connector struct {
	config *mysql.Config
	hook   func(context.Context, *mysql.Config) error
	logins login.Gate
}

// configure returns the configuration for one connection, or an error if the server has recently refused that login.
func (c *connector) configure(ctx context.Context) (*mysql.Config, error) {
	config := c.config.Clone()
	if c.hook != nil {
		if err := c.hook(ctx, config); err != nil {
			return nil, fmt.Errorf("Config.BeforeConnect: %w", err)
		}
	}
	if config.DialFunc == nil {
		if !strings.HasPrefix(config.Net, "tcp") && config.Net != "unix" {
			return nil, setupError("the network of Config.DSN is neither tcp nor unix, so it needs a dialer: set DialFunc in Config.BeforeConnect")
		}
		config.DialFunc = new(net.Dialer).DialContext
	}
	if err := checkPublicKey(config); err != nil {
		return nil, err
	}
	config.Logger = new(mysql.NopLogger) // the feed reports the errors
	return config, c.logins.Check(credentialsOf(config))
}

// checkPublicKey refuses serverPubKey where it would be used. go-mysql cannot be given a key, so it would encrypt the password with
// any that the peer sends.
func checkPublicKey(config *mysql.Config) error {
	if config.ServerPubKey == "" || config.Net == "unix" {
		return nil
	}
	secure, err := tlsOf(config)
	if err == nil && (secure == nil || config.AllowFallbackToPlaintext) {
		return setupError("the connection for the binary log cannot use serverPubKey: require TLS in Config.DSN instead, as with tls=true")
	}
	return err
}

func credentialsOf(config *mysql.Config) login.Credentials {
	return login.Of(config.Addr, config.User, config.Passwd)
}

// loggedIn records the result of a login, and returns its error.
func (c *connector) loggedIn(config *mysql.Config, err error) error {
	switch {
	case err == nil:
		c.logins.Accepted()
	case refusesLogin(err):
		return c.logins.Refused(credentialsOf(config), err)
	}
	return err
}

// connect opens a connection for queries. The server closes it after ten idle seconds, which releases the lock of
// an instance that hangs.
func (c *connector) connect(life context.Context) (*database, error) {
	ctx, cancel := context.WithTimeout(life, timeout)
	defer cancel()
	config, err := c.configure(ctx)
	if err != nil {
		return nil, err
	}
	driver, err := mysql.NewConnector(config)
	if err != nil {
		return nil, setupError("%w: check Config.BeforeConnect", err)
	}
	d := &database{life: life, pool: sql.OpenDB(driver)}
	d.conn, err = d.pool.Conn(ctx)
	err = c.loggedIn(config, err)
	if err == nil {
		err = d.prepare(ctx)
	}
	if err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

// connectLog opens a connection for the binary log. It is closed when ctx is done.
//
// go-mysql cannot be told to refuse the native plugin, or the cleartext one with TLS or a Unix socket. A session therefore calls connect
// first, which refuses such an account. Those plugins tell a peer no more than caching_sha2_password, which every DSN allows.
func (c *connector) connectLog(ctx context.Context) (*client.Conn, error) {
	dialing, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	config, err := c.configure(dialing)
	if err != nil {
		return nil, err
	}
	secure, err := tlsOf(config)
	if err != nil {
		return nil, err
	}
	dial := func(dialing context.Context, network, address string) (net.Conn, error) {
		conn, err := config.DialFunc(dialing, network, address)
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		return conn, nil
	}
	for {
		conn, err := client.ConnectWithDialer(dialing, config.Net, config.Addr, config.User, config.Passwd, "", dial, func(conn *client.Conn) error {
			conn.ReadTimeout = timeout
			conn.WriteTimeout = timeout
			conn.SetTLSConfig(secure)
			if config.AllowCleartextPasswords {
				conn.AllowCleartextPasswords()
			}
			return nil
		})
		if err == nil || secure == nil || !config.AllowFallbackToPlaintext || !strings.Contains(err.Error(), "does not support TLS") {
			return conn, c.loggedIn(config, err)
		}
		secure = nil
	}
}

// tlsOf completes the TLS settings that a hook may have made, as the driver does for its own connections.
func tlsOf(config *mysql.Config) (*tls.Config, error) {
	if config.TLS == nil {
		resolved, err := mysql.ParseDSN((&mysql.Config{Net: config.Net, Addr: config.Addr, TLSConfig: config.TLSConfig}).FormatDSN())
		if err != nil {
			return nil, setupError("%w: check Config.BeforeConnect", err)
		}
		config.AllowFallbackToPlaintext = config.AllowFallbackToPlaintext || resolved.AllowFallbackToPlaintext
		return resolved.TLS, nil
	}
	secure := config.TLS.Clone()
	if secure.ServerName == "" {
		secure.ServerName, _, _ = net.SplitHostPort(config.Addr)
	}
	return secure, nil
}
