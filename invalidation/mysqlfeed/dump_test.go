package mysqlfeed_test

import (
	"net"
	"os/exec"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/mysqltest"
)

// By default, a dump from a MySQL server with GTIDs switches the log off. The manual names the option that avoids that.
func TestRecipe_RestoredDumpIsInvalidated_Long(t *testing.T) {
	p := newWorld(t).withFeed(t)
	other := mysqltest.Start(t)
	other.SQL(t, schema+"; UPDATE products SET name = 'restored'")
	host, port, _ := net.SplitHostPort(other.Addr)
	args := []string{"--no-defaults", "--user=root", "--host=" + host, "--port=" + port, "shop", "products"}
	if !mysqltest.MariaDB() {
		args = append(args, "--set-gtid-purged=OFF")
	}
	dump, err := exec.Command(flavor("mysqldump", "mariadb-dump"), args...).Output()
	must(t, err)

	cached(t, p.products, 1)
	p.SQL(t, string(dump))
	await(t, p.products, 1, "restored")
}
