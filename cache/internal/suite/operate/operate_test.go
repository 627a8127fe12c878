package operate

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Redis accepts each command that docs/deploy.md shows.
func TestDocs_DeploymentCommandsAreValid(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/deploy.md")
	MustDo(t, err)
	server, commands := redistest.Start(t), 0
	for _, block := range regexp.MustCompile("(?s)```redis\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		for line := range strings.Lines(block[1]) {
			var args []any
			for _, word := range strings.Fields(line) {
				args = append(args, word)
			}
			if err := server.Admin().Do(t.Context(), args...).Err(); err != nil {
				t.Errorf("%s: %v", strings.TrimSpace(line), err)
			}
			commands++
		}
	}
	if commands == 0 {
		t.Error("no commands were found")
	}
}

// The combined permissions include those that each package requires, and are sufficient on a cluster.
func TestPermissions_DeploymentGuideCoversAllPackages(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/deploy.md")
	MustDo(t, err)
	line := regexp.MustCompile("(?m)^ACL SETUSER .*$").FindString(string(page))
	permissions := strings.Fields(line)
	for _, dir := range []string{"cache", "lock", "ratelimit", "invalidation", "invalidation/streamfeed"} {
		file := "../../../../" + dir + "/doc.go"
		doc, err := os.ReadFile(file)
		MustDo(t, err)
		commands := regexp.MustCompile(`\B\+[a-z|]+`).FindAllString(string(doc), -1)
		for _, command := range commands {
			if !slices.Contains(permissions, command) {
				t.Errorf("%s wants %s", file, command)
			}
		}
		if len(commands) == 0 {
			t.Errorf("%s lists no permissions", file)
		}
	}

	cluster := redistest.SharedCluster(t)
	var args []any
	for _, word := range permissions {
		args = append(args, word)
	}
	for _, node := range cluster.Nodes() {
		MustDo(t, node.Admin().Do(t.Context(), args...).Err())
		MustDo(t, node.Admin().ACLLogReset(t.Context()).Err())
	}
	client := Open(t, cluster.Client(t, func(o *redis.ClusterOptions) { o.Username, o.Password = "app", "secret" }),
		cache.Config{Heartbeat: FastHeartbeat, ReadBudget: Patience, WriteBudget: Patience})
	Eventually(t, "the bus is live", client.Bus().Live)
	rows := MustNew(t, client, "row", LoadText[int], cache.Policy{TTL: time.Hour})
	_, err = rows.GetMany(t.Context(), []int{1, 2, 3, 4, 5, 6, 7, 8})
	MustDo(t, err)
	MustDo(t, rows.Invalidate(t.Context(), 1, 2, 3))
	AwaitIdle(t, client)
	for _, node := range cluster.Nodes() {
		refused, err := node.Admin().ACLLog(t.Context(), 100).Result()
		MustDo(t, err)
		for _, r := range refused {
			t.Errorf("Redis refused: %s %s", r.Reason, r.Object)
		}
	}
}
