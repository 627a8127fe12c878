package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMain(m *testing.M) { redistest.Run(m) }

func diagnose(t *testing.T, args ...string) (output string, status int) {
	var out strings.Builder
	status = run(t.Context(), append([]string{"-timeout=10s"}, args...), &out)
	return out.String(), status
}

// hasNeedlessWarning reports whether the output has a warning, except one about a latency that the doctor has
// really measured. On a busy machine, even a local server can be slow.
func hasNeedlessWarning(output string) bool {
	_, rest, _ := strings.Cut(output, "median latency ")
	measured, _, _ := strings.Cut(rest, ",")
	latency, err := time.ParseDuration(measured)
	if err == nil && latency > 20*time.Millisecond {
		output = strings.Replace(output, "DEGRADED latency", "", 1)
	}
	return strings.Contains(output, "DEGRADED")
}

func TestDoctor_HealthyServersAreLeftClean(t *testing.T) {
	t.Parallel()
	for _, servers := range [][]*redistest.Server{{redistest.Start(t)}, redistest.StartCluster(t).Nodes()} {
		if out, status := diagnose(t, "redis://"+servers[0].Addr()); status != 0 || strings.Count(out, "ok ") != 7 || hasNeedlessWarning(out) {
			t.Errorf("status %d:\n%s", status, out)
		}
		for _, server := range servers {
			if left := server.Admin().Keys(t.Context(), "*").Val(); len(left) > 0 {
				t.Errorf("keys left: %q", left)
			}
		}
	}
}

func TestDoctor_ReportsProblemsWithoutThePassword(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t)
	must(t, server.Admin().Do(t.Context(), "acl", "setuser", "app", "on", ">hunter2", "~shop:*", "&*", "+@all", "-zadd").Err())
	for args, want := range map[string]string{
		"redis://app:hunter2@":                 "pass -namespace",
		"-namespace=shop redis://app:hunter2@": "FAIL     tags",
		"redis://app:hunter22@":                "user:password@",
		"redis://app:hunter2%zz@":              "percent-encode",
		"-timeout redis://app:hunter2@":        "-timeout must be",
	} {
		if out, status := diagnose(t, strings.Fields(args+server.Addr())...); status == 0 || !strings.Contains(out, want) || strings.Contains(out, "hunter2") {
			t.Errorf("%s: status %d, want %q in\n%s", args, status, want, out)
		}
	}
}

func TestDoctor_AcceptsUsualAddresses(t *testing.T) {
	redistest.Slow(t)
	dir, err := os.MkdirTemp("", "doctor") // the path of t.TempDir can be too long for a socket
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "redis.sock")
	addr := redistest.Start(t, "--unixsocket", socket).Addr()
	nodes := redistest.SharedCluster(t).Nodes()
	t.Setenv("REDIS_URL", `"redis://`+addr+"\"\r\n")
	for _, args := range [][]string{
		{}, {addr}, {"VALKEY://" + addr + "/1#label"}, {"default:any@" + addr}, {"unix://" + socket + "?db=1"}, {socket}, {"unix:" + socket},
		{"-timeout", "30s", addr}, {addr, "--namespace", "shop"},
		{"redis://" + nodes[0].Addr() + "?addr=" + nodes[1].Addr()},
	} {
		if out, status := diagnose(t, args...); status != 0 || strings.Count(out, "ok ") != 7 {
			t.Errorf("%q: status %d:\n%s", args, status, out)
		}
	}
}

func TestDoctor_NamesTheCauseOfAnInvalidArgument(t *testing.T) {
	t.Setenv("REDIS_URL", "")
	for args, want := range map[string]string{
		"":                                  "set REDIS_URL",
		"-timeout 30 127.0.0.1:1":           "with a unit",
		"-h 127.0.0.1 -a hunter2":           "the only flags",
		"-a=hunter2 127.0.0.1:1":            "the only flags",
		"127.0.0.1:1 hunter2":               "more than one address",
		"127.0.0.1:1,127.0.0.1:2":           "pass one node",
		"127.0.0.1:1,password=hunter2":      "give a password as",
		"https://app:hunter2@127.0.0.1:1":   "the scheme must be",
		"redis://":                          "no host",
		"redis://app:hunter2/x@127.0.0.1:1": "percent-encode",
		"redis://app:1/hunter2@127.0.0.1:1": "percent-encode",
		"redis://app:1#hunter2@127.0.0.1:1": "percent-encode",
		"redis://app:1?hunter2@127.0.0.1:1": "unexpected option",
		"redis://127.0.0.1:1?hunter2":       "unexpected option",
		"unix:///none&password=hunter2":     "must start with ?",
		"redis://127.0.0.1:1/hunter2":       "invalid database number",
		"redis://127.0.0.1:1?ssl=hunter2":   "does not know: ssl",
		"redis://127.0.0.1:1?addr=hunter2":  "addr param",
	} {
		out, status := diagnose(t, strings.Fields(args)...)
		if cause, _, _ := strings.Cut(out, "usage:"); status != 2 || !strings.Contains(cause, want) || strings.Contains(out, "hunter2") {
			t.Errorf("%s: status %d, want %q in\n%s", args, status, want, out)
		}
	}
	if out, _ := diagnose(t, "-h"); out != usage {
		t.Errorf("-h printed %q", out)
	}
}

func TestDoctor_UsualEvictionPoliciesAreNotDegraded(t *testing.T) {
	t.Parallel()
	nodes := redistest.StartCluster(t).Nodes()
	nodes[2].Config(t, "maxmemory", "100mb")
	for policy, noted := range map[string]bool{"noeviction": false, "allkeys-lru": true, "volatile-lru": true} {
		nodes[2].Config(t, "maxmemory-policy", policy)
		out, status := diagnose(t, nodes[0].Addr())
		if status != 0 || hasNeedlessWarning(out) || !strings.Contains(out, "eviction policy "+policy) || strings.Contains(out, "evicts keys") != noted {
			t.Errorf("%s: status %d:\n%s", policy, status, out)
		}
	}
}

func TestDoctor_NotesAServerWithOnlySnapshots(t *testing.T) {
	t.Parallel()
	for appendOnly, noted := range map[string]bool{"yes": false, "no": true} {
		out, status := diagnose(t, redistest.Start(t, "--save", "3600 1", "--appendonly", appendOnly).Addr())
		if status != 0 || strings.Contains(out, "only snapshots") != noted {
			t.Errorf("appendonly %s: status %d:\n%s", appendOnly, status, out)
		}
	}
}
