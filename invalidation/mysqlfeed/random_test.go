package mysqlfeed_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

var (
	seed   = flag.Uint64("mysqlfeed.seed", 1, "seed of TestRandomChanges_LeaveNoStaleEntry_Long")
	rounds = flag.Int("mysqlfeed.rounds", 40, "rounds of TestRandomChanges_LeaveNoStaleEntry_Long")
)

// Each round makes a few changes, with at most one fault among them, while readers keep filling the cache. Once the
// feed has invalidated a later change, every entry must be current.
func TestRandomChanges_LeaveNoStaleEntry_Long(t *testing.T) {
	w := newWorld(t, "--max-binlog-size=16384")
	w.SQL(t, "CREATE TABLE shops (id INT PRIMARY KEY); INSERT INTO shops VALUES (1), (2); ALTER TABLE products ADD shop INT")
	random, ids := rand.New(rand.NewPCG(*seed, 0)), []int64{1, 2, 3, 4, 5, 6}
	// A killed process loses its connections at once, and cannot store a last checkpoint.
	toDatabase, toRedis := redistest.NewProxy(t, w.Addr), redistest.NewProxy(t, w.redisAddr)
	reader, config := w.process(t), mysqlfeed.Config{DSN: "root@tcp(" + toDatabase.Addr() + ")/shop"}
	p := w.processAt(t, toRedis.Addr()).start(t, config)
	kill := func() {
		toRedis.Refuse(true)
		toRedis.Cut()
		toDatabase.Cut()
		p.stop()
		p.client.Close()
		toRedis.Refuse(false)
		p = nil
	}
	const upsert = "REPLACE INTO products (id, name, shop) VALUES ($id, $name, $shop)"
	changes := []string{
		upsert, upsert, upsert, upsert, "UPDATE products SET name = $name WHERE id <= $id", "DELETE FROM products WHERE id = $id",
		"UPDATE IGNORE products SET id = $id ORDER BY name LIMIT 1",
		"SET binlog_row_image = MINIMAL; UPDATE products SET name = $name WHERE id = $id",
		"SET binlog_format = STATEMENT; UPDATE products SET name = $name WHERE id = $id",
		flavor("SET binlog_transaction_compression = ON;", "") + "UPDATE products SET name = $name",
		"XA START 'x';" + upsert + "; XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x'",
		"BEGIN;" + upsert + "; ROLLBACK", "DELETE FROM shops WHERE id = $shop; INSERT INTO shops VALUES ($shop)",
		"TRUNCATE products", "ALTER TABLE products DROP name, ADD name VARCHAR(100) DEFAULT $name FIRST",
		"ALTER TABLE products ADD CONSTRAINT fk FOREIGN KEY (shop) REFERENCES shops (id) ON DELETE CASCADE", "ALTER TABLE products DROP FOREIGN KEY fk",
		"CREATE TABLE copy LIKE products; INSERT INTO copy (id, name) VALUES ($id, $name); RENAME TABLE products TO former, copy TO products; DROP TABLE former",
	}
	faults := map[int]func(){
		0: kill, 1: kill, 2: kill, 3: func() { toDatabase.Cut() },
		4: func() { w.Kill(); w.StartAgain(t) },
		5: func() { kill(); w.purgeLog(t) },
		6: func() { kill(); _ = w.resetLog(t) },
	}
	for round := range *rounds {
		ctx, stop := context.WithCancel(t.Context())
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
				_, _ = reader.products.GetMany(ctx, ids) // fails while the server is down
			}
		}()
		var history []string
		fault, at := random.IntN(20), random.IntN(3)
		for i := range 3 {
			if i == at && faults[fault] != nil {
				faults[fault]()
				history = append(history, fmt.Sprint("fault ", fault))
			}
			change := strings.NewReplacer("$id", fmt.Sprint(1+random.IntN(len(ids))), "$shop", fmt.Sprint(1+random.IntN(2)), "$name", fmt.Sprintf("'%d.%d'", round, i)).
				Replace(changes[random.IntN(len(changes))])
			if err := w.Try(t, change); err != nil && !strings.Contains(change, " fk") { // the key may exist or not
				t.Errorf("%s: %v", change, err)
			}
			history = append(history, change)
		}
		if p == nil {
			p = w.processAt(t, toRedis.Addr())
			p.run(t, config)
		}
		reader.sync(t)
		stop()
		<-stopped
		reader.checkCurrent(t, fmt.Sprintf("round %d of seed %d, %q", round, *seed, history), ids...)
	}
}
