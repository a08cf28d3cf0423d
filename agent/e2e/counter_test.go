package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
)

// port is the TCP port of the counter server in a container.
const port = "9000"

// serveCounter starts a server that counts in memory and in a file that it holds open.
func (k *kit) serveCounter(c api.Container) {
	k.t.Helper()
	k.serve(c, "serve :"+port+" /var/log/counter")
}

// serve starts the traffic program in a container and waits until it listens.
func (k *kit) serve(c api.Container, args string) {
	k.t.Helper()
	k.copyProgram(c, shared.traffic, "/bin/traffic")
	k.inside(c.Name, "setsid /bin/traffic "+args+" </dev/null >/dev/null 2>&1 &")
	k.waitForPort(c, port)
}

// copyProgram copies a file of this machine into a container and makes it executable.
func (k *kit) copyProgram(c api.Container, from, to string) {
	k.t.Helper()
	f, err := os.Open(from)
	if err != nil {
		k.t.Fatal(err)
	}
	defer f.Close()
	if r := k.at("host1", f, "exec", c.Name, "--", "sh", "-c", "cat > "+to+" && chmod 755 "+to); r.code != 0 {
		k.t.Fatal(r)
	}
}

// waitForPort waits until a TCP port of a container is open.
func (k *kit) waitForPort(c api.Container, port string) {
	k.t.Helper()
	k.waitFor("port "+port+" listens", recoveryTimeout, func() error {
		if out, code := k.on(lab.Outside,
			fmt.Sprintf("timeout 1 bash -c '</dev/tcp/%s/%s'", address(c), port)); code != 0 {
			return errors.New(out)
		}
		return nil
	})
}

// report is the output of the counting client; see testdata/traffic.
type report struct {
	First  int64   `json:"first"`
	Last   int64   `json:"last"`
	Sent   int64   `json:"sent"`
	GapMS  float64 `json:"gap_ms"`
	Closed bool    `json:"closed"`
}

// counter is a client outside the cluster that sends requests until it is stopped.
type counter struct {
	k      *kit
	stdin  *os.File
	cancel func()
	exited chan struct{} // closed when the client has exited

	mu   sync.Mutex
	last report
	errs bytes.Buffer
	code int
}

// count starts a client and waits for its first reply.
func (k *kit) count(addr string) *counter { return k.countEvery(addr, 0) }

// countEvery is like count, but the client sleeps before every request.
func (k *kit) countEvery(addr string, rest time.Duration) *counter {
	k.t.Helper()
	return k.client(shared.traffic, "count", addr, rest.String())
}

// startCount starts a counting client. The caller must stop it.
func (k *kit) startCount(addr string, rest time.Duration) *counter {
	k.t.Helper()
	return k.startClient(shared.traffic, "count", addr, rest.String())
}

// client starts a client that reports in the format of testdata/traffic, and waits for its first progress.
func (k *kit) client(command ...string) *counter {
	k.t.Helper()
	c := k.startClient(command...)
	k.t.Cleanup(c.abandon)
	c.waitForProgress()
	return c
}

func (k *kit) startClient(command ...string) *counter {
	k.t.Helper()
	// Not io.Pipe: the goroutine that copies from it would not notice that the client has exited.
	in, stdin, err := os.Pipe()
	if err != nil {
		k.t.Fatal(err)
	}
	out, stdout := io.Pipe()
	c := &counter{k: k, stdin: stdin, exited: make(chan struct{})}
	ctx, cancel := context.WithCancel(context.Background())
	c.cancel = cancel
	read := make(chan struct{})
	go func() {
		defer close(read)
		for d := json.NewDecoder(out); ; {
			var r report
			if d.Decode(&r) != nil {
				_, _ = io.Copy(io.Discard, out)
				return
			}
			c.mu.Lock()
			c.last = r
			c.mu.Unlock()
		}
	}()
	go func() {
		defer close(c.exited)
		defer in.Close()
		code, err := k.lab.Exec(ctx, lab.Outside, command, in, stdout, &c.errs)
		stdout.CloseWithError(io.EOF)
		<-read
		if err != nil {
			code = -1
		}
		c.code = code
	}()
	return c
}

func (c *counter) latest() report {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

// waitForProgress waits until the client has counted further.
func (c *counter) waitForProgress() {
	c.k.t.Helper()
	from := c.latest().Last
	c.k.waitFor("the client makes progress", recoveryTimeout, func() error {
		select {
		case <-c.exited:
			c.k.t.Fatalf("the client exited with code %d after value %d: %s", c.code, c.latest().Last, c.errs.String())
		default:
		}
		if now := c.latest().Last; now <= from {
			return fmt.Errorf("the counter is still at %d", now)
		}
		return nil
	})
}

// broken reports whether the client has lost its connection.
func (c *counter) broken() bool {
	select {
	case <-c.exited:
		return true
	default:
		return false
	}
}

// abandon kills a client whose server is gone.
func (c *counter) abandon() {
	c.stdin.Close()
	c.cancel()
	<-c.exited
}

// stop stops the client, checks that it saw every value exactly once, and returns its report.
func (c *counter) stop() report {
	c.k.t.Helper()
	c.stdin.Close()
	select {
	case <-c.exited:
	case <-time.After(recoveryTimeout):
		c.k.t.Fatal("the client does not exit")
	}
	r := c.latest()
	if c.code != 0 || !r.Closed || r.Last-r.First+1 != r.Sent {
		c.k.t.Fatalf("the client exited with code %d and report %+v: %s", c.code, r, c.errs.String())
	}
	return r
}
