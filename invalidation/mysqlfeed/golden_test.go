package mysqlfeed

import (
	"testing"

	"github.com/go-sql-driver/mysql"
)

// releasedCheckpoint is the text that v0.5.0 stores. The tests in internal/dev/releases read it from that release's Redis data.
const releasedCheckpoint = "0a62e148adef2047f3fdcb8e 1798603200 180388631143"

// If the text or the server's identity changed, an upgrade would invalidate every cache of the feed.
func TestGolden_ResumesFromReleasedCheckpoint(t *testing.T) {
	c := &connector{config: &mysql.Config{DBName: "shop"}}
	server := &serverState{run: c.runID("3e11fa47-71ca-11e1-9e33-c80aa9429562 1798600000"), end: positionAt(43, 4)}

	from, late := resumeFrom(map[string][]string{"users": {releasedCheckpoint}}, server, checkpoint{})
	if from.at != positionAt(42, 4711) || from.created != 1798603200 || len(late) > 0 {
		t.Errorf("the feed resumes from %v, and invalidates %q", from, late)
	}
	if got := from.String(); got != releasedCheckpoint {
		t.Errorf("the checkpoint is now stored as %q", got)
	}
}
