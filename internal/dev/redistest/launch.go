package redistest

import "errors"

// ErrNoServer is returned by [Launch] if redis-server is not installed.
var ErrNoServer = errors.New("no redis-server on PATH")

// Launch is like [Start], for examples and benchmarks that run outside a test. The caller must close
// the server.
func Launch(args ...string) (*Server, error) {
	s := &Server{args: args}
	if err := s.start(); err != nil {
		return nil, err
	}
	return s, nil
}

// LaunchCluster is like [StartCluster], for use outside a test. The caller must close the cluster.
func LaunchCluster() (*Cluster, error) { return newCluster(nil) }

// Addrs returns the addresses of the masters.
func (c *Cluster) Addrs() (addrs []string) {
	for _, node := range c.Nodes() {
		addrs = append(addrs, node.Addr())
	}
	return addrs
}
