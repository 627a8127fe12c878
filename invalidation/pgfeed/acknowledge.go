package pgfeed

import (
	"encoding/binary"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

// PostgreSQL counts a replication connection as a synchronous standby if synchronous_standby_names
// matches it and it has reported a flush position. The feed must never be one: commits would wait for
// it while it waits for them to become visible, and its acknowledgments would pass for replication.
//
// Only a flush position advances the slot, however. The feed therefore reports one only right after
// checking the setting, and withdraws it in the same write.

func applicationName() string { return "nearside " + strconv.FormatInt(started, 10) }

// checkStandbyNames returns an error if a value of synchronous_standby_names matches the feed.
func checkStandbyNames(setting string) error {
	if strings.Contains(setting, "*") || strings.Contains(strings.ToLower(setting), applicationName()) {
		return setupError("synchronous_standby_names is '%s', which would make the feed a synchronous standby: "+
			"list your standbys by application_name instead, such as 'ANY 1 (replica1, replica2)'", setting)
	}
	return nil
}

// acknowledge advances the slot. It may run concurrently with receive.
func (r *reader) acknowledge(lsn uint64) error { return r.sendStatus(lsn, lsn, 0) }

// keepAlive keeps the connection open and requests the server's position.
func (r *reader) keepAlive() error { return r.sendStatus(r.checkpointed.Load(), 0) }

// sendStatus sends one standby status update per flush position. pglogrepl cannot do this, because
// it replaces a zero flush position with the write position.
func (r *reader) sendStatus(written uint64, flushed ...uint64) (err error) {
	now := uint64(time.Since(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).Microseconds())
	var messages []byte
	for _, flush := range flushed {
		status := []byte{'r'}
		for _, field := range [...]uint64{written, flush, flush, now} {
			status = binary.BigEndian.AppendUint64(status, field)
		}
		const replyRequested = 1
		messages, err = (&pgproto3.CopyData{Data: append(status, replyRequested)}).Encode(messages)
		if err != nil {
			return err
		}
	}
	_, err = r.conn.Conn().Write(messages)
	return err
}
