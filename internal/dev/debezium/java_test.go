package debezium

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/dev/testport"
)

// classPath downloads the dependencies of pom.xml, unless Maven has cached them.
var classPath = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "classpath")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Minute)
	defer cancel()
	file := filepath.Join(dir, "path")
	maven := exec.CommandContext(ctx, "mvn", "--batch-mode", "--quiet", "dependency:build-classpath", "-Dmdep.outputFile="+file)
	if out, err := maven.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%v: %w: %s (make test-long installs Maven, or says how)", maven, err, out)
	}
	path, err := os.ReadFile(file)
	return string(path), err
})

// java returns a command that is tuned for a short start.
func java(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	path, err := classPath()
	must(t, err)
	options := []string{"-Xmx768m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Djava.net.preferIPv4Stack=true", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"}
	command := exec.Command("java", append(options, args...)...)
	command.Env = append(os.Environ(), "CLASSPATH="+path)
	return command
}

// server is a Java program that can be killed and started again.
type server struct {
	class, properties string
	ready             func() bool

	log     redistest.Log
	process *exec.Cmd
	exited  chan struct{}
}

// newServer writes the properties of a server, which is killed when the test ends.
func newServer(t *testing.T, class, properties string, ready func() bool) *server {
	t.Helper()
	s := &server{class: class, properties: filepath.Join(t.TempDir(), "server.properties"), ready: ready}
	must(t, os.WriteFile(s.properties, []byte(properties), 0o644))
	t.Cleanup(func() {
		s.kill()
		if t.Failed() {
			log := s.log.String()
			t.Logf("the log of %s ends with:\n%s", class, log[max(0, len(log)-8000):])
		}
	})
	return s
}

// start starts the server with its existing data, and waits until it is ready.
func (s *server) start(t *testing.T) {
	t.Helper()
	process := java(t, s.class, s.properties)
	process.Stdout = &s.log
	process.Stderr = &s.log
	must(t, process.Start())
	exited := make(chan struct{})
	s.process = process
	s.exited = exited
	go func() {
		defer close(exited)
		_ = process.Wait() // how it ended does not matter
	}()
	eventually(t, s.class+" is ready", func() bool {
		select {
		case <-exited:
			t.Fatalf("%s has exited", s.class)
		default:
		}
		return s.ready()
	})
}

// kill ends the server as a crash would.
func (s *server) kill() {
	if s.process != nil {
		_ = s.process.Process.Kill()
		<-s.exited
		s.process = nil
	}
}

// reserveAddr returns a loopback address for a server.
func reserveAddr(t *testing.T) string {
	t.Helper()
	const firstPort, ports = 30000, 2768 // those of the databases
	port, err := testport.Reserve(firstPort, ports)
	must(t, err)
	t.Cleanup(port.Release)
	return fmt.Sprint("127.0.0.1:", port.Number)
}
