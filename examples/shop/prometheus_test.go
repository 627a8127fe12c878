package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// startPrometheus scrapes the targets ten times a second, with an optional rules file. The returned function
// counts the series that match a query.
func startPrometheus(t *testing.T, rules string, targets ...string) (ask func(query string) int) {
	t.Helper()
	dir := t.TempDir()
	config := filepath.Join(dir, "prometheus.yml")
	// Under the race detector a scrape can take over 100 ms, and its timeout cannot exceed the interval.
	text := "global: {scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 100ms}\n"
	if rules != "" {
		text += fmt.Sprintf("rule_files: [%q]\n", rules)
	}
	text += fmt.Sprintf("scrape_configs:\n- job_name: shop\n  static_configs: [{targets: ['%s']}]\n", strings.Join(targets, "', '"))
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := free.Addr().String()
	free.Close()
	ctx, cancel := context.WithCancel(context.Background())
	command := exec.CommandContext(ctx, "prometheus", "--config.file="+config, "--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+addr)
	command.Stderr = t.Output()
	if err := command.Start(); err != nil {
		t.Fatalf("%v: make test-all installs the test dependencies", err)
	}
	t.Cleanup(func() {
		cancel()
		_ = command.Wait() // fails because it was killed
	})
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 5 * time.Second}
	return func(query string) int {
		response, err := client.Get("http://" + addr + "/api/v1/query?query=" + url.QueryEscape(query))
		if err != nil {
			return 0 // it is still starting
		}
		defer response.Body.Close()
		var answer struct {
			Data struct{ Result []any }
		}
		if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
			return 0
		}
		return len(answer.Data.Result)
	}
}
