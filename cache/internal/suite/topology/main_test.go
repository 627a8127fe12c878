// Package topology tests Sentinel, Cluster, failovers and the fault matrix.
package topology

import (
	"testing"

	"github.com/go-nearside/nearside/cache/internal/suite"
)

func TestMain(m *testing.M) { suite.Main(m) }
