// Command load puts load on a server from outside, to detect whether a migration disturbs it. Every connection is
// opened once and must last, every reply must be right, and no request may fail. It reports on stdout in the format of
// traffic until its input is closed. Then it checks the server's final state.
//
//	load postgres ADDR N        transactions over N connections, and one transaction open all the time
//	load count URL              GET over one kept connection: every number is the last one plus one
//	load download URL SHA256    reads one body slowly, and the rest of it at the end
//	load web ADDR               short connections, kept connections and slow downloads of /small and /large
//	load udp ADDR               datagrams, each repeated until it is answered
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
	"time"
)

// replyTimeout limits the wait for one reply. Recovery from a fault may take 30 s.
const replyTimeout = 60 * time.Second

// requestInterval is the time between two requests on one connection, so that the client does not overload the machine.
const requestInterval = 5 * time.Millisecond

func main() {
	err := errors.New("usage: load postgres ADDR N | count URL | download URL SHA256 | web ADDR | udp ADDR")
	args := append(os.Args[1:], "", "")
	p := newProgress(os.Stdin, os.Stdout)
	switch n := len(os.Args) - 1; {
	case n == 3 && args[0] == "postgres":
		var workers int
		if workers, err = strconv.Atoi(args[2]); err == nil {
			err = postgres(args[1], workers, p)
		}
	case n == 2 && args[0] == "count":
		err = count(args[1], p)
	case n == 3 && args[0] == "download":
		err = download(args[1], args[2], p)
	case n == 2 && args[0] == "web":
		err = web(args[1], p)
	case n == 2 && args[0] == "udp":
		err = udp(args[1], p)
	}
	if err == nil {
		err = p.close()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

// progress reports what was done so far. Its methods may be called concurrently.
type progress struct {
	ended chan struct{} // closed when the input has ended

	mu   sync.Mutex
	out  *json.Encoder
	told time.Time
	now  report
}

// report is one line of output, in the format of traffic.
type report struct {
	First  int64 `json:"first"`
	Last   int64 `json:"last"`
	Sent   int64 `json:"sent"`
	Closed bool  `json:"closed"` // the last report of an orderly end
}

func newProgress(in io.Reader, out io.Writer) *progress {
	p := &progress{ended: make(chan struct{}), out: json.NewEncoder(out), now: report{First: 1}}
	go func() {
		defer close(p.ended)
		_, _ = io.Copy(io.Discard, in)
	}()
	return p
}

// running reports whether the input is still open.
func (p *progress) running() bool {
	select {
	case <-p.ended:
		return false
	default:
		return true
	}
}

// record counts n acknowledged operations.
func (p *progress) record(n int64) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.now.Last += n
	p.now.Sent += n
	if time.Since(p.told) < 20*time.Millisecond {
		return nil
	}
	p.told = time.Now()
	return p.out.Encode(p.now)
}

func (p *progress) done() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.now.Sent
}

func (p *progress) close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.now.Closed = true
	return p.out.Encode(p.now)
}
