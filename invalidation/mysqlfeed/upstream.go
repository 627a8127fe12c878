package mysqlfeed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// upstream describes the replication into the server. A replica that is not read-only looks like a primary, but its log
// lacks the changes that it has not applied yet.
type upstream struct {
	delay   time.Duration // of the slowest running channel
	stopped time.Time     // since when a channel has not been running, or zero
	hidden  string        // the account, if it may not read the status of a likely replica
}

// lag returns how far the server is behind its sources, as far as is known.
func (u *upstream) lag() time.Duration {
	if u.stopped.IsZero() {
		return u.delay
	}
	return max(u.delay, time.Since(u.stopped))
}

func (u *upstream) sample(ctx context.Context, db *database) error {
	channels, err := db.readChannels(ctx)
	if errors.Is(err, errStatusDenied) {
		*u = upstream{hidden: db.account(ctx)}
		return nil
	}
	if err != nil {
		return err
	}
	now := upstream{}
	for _, c := range channels {
		now.delay = max(now.delay, c.delay)
		if !c.running {
			now.stopped = cmp.Or(u.stopped, time.Now().Add(-u.delay))
		}
	}
	*u = now
	return nil
}

func (u *upstream) findings(name string) (found []cache.Finding) {
	if !u.stopped.IsZero() {
		found = append(found, cache.Finding{
			Severity: cache.SeverityError,
			What:     fmt.Sprintf("the feed %s reads a replica whose replication has stopped", name),
			Why:      "changes on the primary are not invalidated",
			Do:       "connect to the primary or repair the replication; if this server was promoted, run RESET REPLICA ALL on it",
		})
	}
	if u.hidden != "" {
		found = append(found, cache.Finding{
			Severity: cache.SeverityWarning,
			What:     fmt.Sprintf("the feed %s reads a server that is or was a replica, and may not read the status of its replication", name),
			Why:      "it cannot tell whether the replication is delayed or has stopped",
			Do:       "run GRANT SLAVE MONITOR ON *.* TO " + u.hidden,
		})
	}
	return found
}

// channel is the replication from one source.
type channel struct {
	running bool
	delay   time.Duration
}

var errStatusDenied = errors.New("the status of replication is denied")

func (d *database) readChannels(ctx context.Context) ([]channel, error) {
	if !d.mariaDB {
		channels, err := d.showChannels(ctx, "SHOW REPLICA STATUS", "Replica", "Source")
		if code(err) == syntaxError { // added in MySQL 8.0.22
			return d.showChannels(ctx, "SHOW SLAVE STATUS", "Slave", "Master")
		}
		return channels, err
	}
	// The status needs a privilege that a feed on a primary can do without, so it is requested only from a likely replica.
	// The heartbeat period shows a stopped one, but outlasts a promotion.
	row, err := d.row(ctx, `SELECT SUM(variable_value > 0), @@gtid_slave_pos FROM information_schema.global_status
		WHERE variable_name IN ('Slaves_running', 'Slave_heartbeat_period')`)
	if err != nil {
		return nil, err
	}
	if mayReplicate := row[0] != "0" || row[1] != ""; !mayReplicate {
		return nil, nil
	}
	channels, err := d.showChannels(ctx, "SHOW ALL SLAVES STATUS", "Slave", "Master")
	if code(err) == missingPrivilege {
		return nil, errStatusDenied
	}
	return channels, err
}

// showChannels parses the status of replication, whose columns have other words for the two roles in each server.
func (d *database) showChannels(ctx context.Context, query, replica, source string) (channels []channel, err error) {
	records, err := d.records(ctx, query)
	for _, status := range records {
		seconds, _ := strconv.Atoi(status["Seconds_Behind_"+source]) // NULL unless it is running
		running := status[replica+"_IO_Running"] == "Yes" && status[replica+"_SQL_Running"] == "Yes"
		channels = append(channels, channel{running: running, delay: time.Duration(seconds) * time.Second})
	}
	return channels, err
}
