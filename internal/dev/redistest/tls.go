package redistest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"net"
	"sync"
	"testing"
	"time"
)

// A Proxy can terminate TLS, like the front end of a managed Redis. Its self-signed certificate is generated
// for each test run.

// TLS enables TLS for new connections, and returns the client configuration.
func (p *Proxy) TLS(t testing.TB) *tls.Config {
	t.Helper()
	pair, err := certificate()
	if err != nil {
		t.Fatalf("redistest: tls: %v", err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(pair.Leaf)
	p.turn(func() { p.tls = &tls.Config{Certificates: []tls.Certificate{pair}} })
	return &tls.Config{RootCAs: roots}
}

// certificate makes a certificate for the loopback address, once.
var certificate = sync.OnceValues(func() (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "redistest"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign, BasicConstraintsValid: true, IsCA: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return tls.Certificate{}, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
})
