package debezium

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

// worker is a standalone worker of Kafka Connect.
type worker struct {
	*server
	addr string
	http *http.Client
}

const workerProperties = `
bootstrap.servers=%s
listeners=http://%s
offset.storage.file.filename=%s/offsets
offset.flush.interval.ms=500
plugin.discovery=service_load
key.converter=org.apache.kafka.connect.json.JsonConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
`

func startWorker(t *testing.T, k *kafka) *worker {
	t.Helper()
	w := &worker{addr: reserveAddr(t), http: &http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}}
	properties := fmt.Sprintf(workerProperties, k.addr, w.addr, t.TempDir())
	w.server = newServer(t, "org.apache.kafka.connect.cli.ConnectStandalone", properties, func() bool {
		_, err := w.call(http.MethodGet, "/health", nil)
		return err == nil
	})
	w.start(t)
	return w
}

func (w *worker) call(method, path string, body []byte) (string, error) {
	request, err := http.NewRequest(method, "http://"+w.addr+path, bytes.NewReader(body))
	if err != nil {
		return "", err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := w.http.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= 300 {
		err = fmt.Errorf("%s %s: %s: %s", method, path, response.Status, answer)
	}
	return string(answer), err
}

// put creates or reconfigures a connector.
func (w *worker) put(t *testing.T, name string, config map[string]string) {
	t.Helper()
	body, err := json.Marshal(config)
	must(t, err)
	_, err = w.call(http.MethodPut, "/connectors/"+name+"/config", body)
	must(t, err)
}

func (w *worker) remove(t *testing.T, name string) {
	t.Helper()
	_, err := w.call(http.MethodDelete, "/connectors/"+name, nil)
	must(t, err)
}

// checkRunning ends the test if a connector has failed.
func (w *worker) checkRunning(t *testing.T, name string) {
	t.Helper()
	status, _ := w.call(http.MethodGet, "/connectors/"+name+"/status", nil) // a new connector has none
	if strings.Contains(status, `"FAILED"`) {
		t.Fatalf("the connector has failed: %.3000s", status)
	}
}

// documentedConfig returns the manual's configuration of a connector.
func documentedConfig(t *testing.T, class string) (config map[string]string) {
	t.Helper()
	page, err := os.ReadFile("../../../docs/kafka.md")
	must(t, err)
	for _, block := range regexp.MustCompile("(?s)```json\n(.*?)```").FindAllSubmatch(page, -1) {
		if bytes.Contains(block[1], []byte(class)) {
			must(t, json.Unmarshal(block[1], &config))
			return config
		}
	}
	t.Fatalf("the manual has no configuration of %s", class)
	return nil
}
