package mysqlfeed

import (
	"context"
	"crypto/rsa"
	"errors"
	"math/big"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/go-sql-driver/mysql"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// askForPlugin acts as a server that requests an authentication plugin, and returns the client's answer.
func askForPlugin(conn net.Conn, plugin string) string {
	defer conn.Close()
	send := func(sequence byte, body string) {
		_, _ = conn.Write(append([]byte{byte(len(body)), 0, 0, sequence}, body...))
	}
	const capabilities, moreCapabilities = "\x00\x82", "\x08\x00" // protocol 4.1 and secure connections; plugins
	send(0, "\x0a8.0.0\x00\x01\x00\x00\x0012345678\x00"+capabilities+"\x2d\x02\x00"+moreCapabilities+"\x15"+strings.Repeat("\x00", 10)+"123456789012\x00caching_sha2_password\x00")
	buffer := make([]byte, 1024) // a pipe delivers each packet in one read
	if _, err := conn.Read(buffer); err != nil {
		return ""
	}
	send(2, "\xfe"+plugin+"\x0012345678901234567890\x00")
	n, err := conn.Read(buffer)
	if err != nil {
		return ""
	}
	send(4, "\x00\x00\x00\x02\x00\x00\x00")
	return string(buffer[4:n])
}

func TestConnectLog_SendsCleartextOnlyIfAllowed(t *testing.T) {
	for parameters, want := range map[string]string{"": "", "?allowCleartextPasswords=true": "secret\x00"} {
		config, err := parseDSN("app:secret@tcp(127.0.0.1:1)/shop" + parameters)
		if err != nil {
			t.Fatal(err)
		}
		client, server := net.Pipe()
		config.DialFunc = func(context.Context, string, string) (net.Conn, error) { return client, nil }
		answers := make(chan string, 1)
		go func() { answers <- askForPlugin(server, "mysql_clear_password") }()
		_, err = (&connector{config: config}).connectLog(t.Context())
		client.Close()
		refused := errors.Is(explain(err), feed.ErrSetup)
		if answer := <-answers; answer != want || refused != (want == "") {
			t.Errorf("%q: sent %q, error %v", parameters, answer, err)
		}
	}
}

// TestStream_AnswersOnlyPluginsThatTheDSNAllows uses a Unix socket, on which the connection for the log would answer any plugin.
func TestStream_AnswersOnlyPluginsThatTheDSNAllows(t *testing.T) {
	t.Chdir(t.TempDir()) // the path of a socket must be short
	for plugin, parameters := range map[string]string{"mysql_clear_password": "", "mysql_native_password": "?allowNativePasswords=false"} {
		config, err := parseDSN("app:secret@unix(mysql.sock)/shop" + parameters)
		if err != nil {
			t.Fatal(err)
		}
		listener, err := net.Listen("unix", config.Addr)
		if err != nil {
			t.Fatal(err)
		}
		var answers []string
		var server sync.WaitGroup
		server.Go(func() {
			for {
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				answers = append(answers, askForPlugin(conn, plugin))
			}
		})
		s := new(source)
		s.config = config
		err = s.Stream(t.Context(), nil)
		listener.Close()
		server.Wait()
		if !errors.Is(err, feed.ErrSetup) || !slices.Equal(answers, []string{""}) {
			t.Errorf("%s: sent %q, error %v", plugin, answers, err)
		}
	}
}

func TestConfigure_RefusesAPublicKeyThatWouldBeIgnored(t *testing.T) {
	mysql.RegisterServerPubKey("pinned", &rsa.PublicKey{N: big.NewInt(1), E: 3})
	defer mysql.DeregisterServerPubKey("pinned")
	for server, refused := range map[string]bool{
		"tcp(127.0.0.1:1)/shop?": true, "tcp(127.0.0.1:1)/shop?tls=preferred&": true, "tcp(127.0.0.1:1)/shop?tls=true&": false, "unix(/nowhere)/shop?": false,
	} {
		config, err := parseDSN("app:secret@" + server + "serverPubKey=pinned")
		if err != nil {
			t.Fatal(err)
		}
		_, err = (&connector{config: config}).configure(t.Context())
		if named := errors.Is(err, feed.ErrSetup) && strings.Contains(err.Error(), "serverPubKey"); named != refused || !refused && err != nil {
			t.Errorf("%s: %v", server, err)
		}
	}
}
