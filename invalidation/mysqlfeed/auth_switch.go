package mysqlfeed

import (
	"bytes"
	"io"
	"net"

	protocol "github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-sql-driver/mysql"
)

// authSwitchConn works around two defects of go-mysql, for a server that asks for another authentication plugin on a connection
// without TLS:
//
//   - It uses any plugin, even one that sends the password as text.
//   - It takes the terminator of the 20-byte nonce for a part of it. The SHA-2 plugins repeat the nonce to mask the
//     password, so one of 20 or more characters would be refused.
type authSwitchConn struct {
	net.Conn
	config  *mysql.Config
	packets int    // read so far; the request can only be the second
	unread  []byte // of the latest one
}

const (
	packetHeaderSize = 4
	nonceSize        = 20
)

func (c *authSwitchConn) Read(p []byte) (int, error) {
	if len(c.unread) == 0 {
		if c.packets == 2 {
			return c.Conn.Read(p)
		}
		packet, err := readPacket(c.Conn)
		if err != nil {
			return 0, err
		}
		if err := c.checkPlugin(packet); err != nil {
			return 0, err
		}
		c.packets++
		c.unread = withoutTerminator(packet)
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// checkPlugin refuses a request to switch to a plugin that the DSN does not allow.
func (c *authSwitchConn) checkPlugin(packet []byte) error {
	asksFor := func(plugin string) bool { return bytes.HasPrefix(packet[packetHeaderSize:], []byte("\xfe"+plugin)) }
	switch {
	case asksFor(protocol.AUTH_CLEAR_PASSWORD) && !c.config.AllowCleartextPasswords:
		return mysql.ErrCleartextPassword
	case asksFor(protocol.AUTH_NATIVE_PASSWORD) && !c.config.AllowNativePasswords:
		return mysql.ErrNativePassword
	}
	return nil
}

func readPacket(r io.Reader) ([]byte, error) {
	header := make([]byte, packetHeaderSize)
	if _, err := io.ReadFull(r, header); err != nil {
		return nil, err
	}
	body := make([]byte, protocol.FixedLengthInt(header[:3]))
	_, err := io.ReadFull(r, body)
	return append(header, body...), err
}

// withoutTerminator shortens a request to switch to a SHA-2 plugin, and returns other packets unchanged.
func withoutTerminator(packet []byte) []byte {
	for _, plugin := range []string{protocol.AUTH_CACHING_SHA2_PASSWORD, protocol.AUTH_SHA256_PASSWORD} {
		nonce, isRequest := bytes.CutPrefix(packet[packetHeaderSize:], []byte("\xfe"+plugin+"\x00"))
		if isRequest && len(nonce) == nonceSize+1 {
			packet[0]-- // the low byte of the length
			return packet[:len(packet)-1]
		}
	}
	return packet
}
