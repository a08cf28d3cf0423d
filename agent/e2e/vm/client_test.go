package vm

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// requestInterval is the time between two increments. Without it, an emulated host has little CPU time for anything
// else.
const requestInterval = 50 * time.Millisecond

// counter increments a value over one TCP connection from outside the machines, until it is stopped.
type counter struct {
	k     *kit
	conn  net.Conn
	last  atomic.Int64
	stop  atomic.Bool
	ended chan error // receives the error that ended the client, or nil after a stop
}

// count connects and waits for the first reply.
func (k *kit) count(addr string) *counter {
	k.t.Helper()
	c := &counter{k: k, ended: make(chan error, 1)}
	k.waitFor("a connection to "+addr, func() (err error) {
		c.conn, err = k.lab.Dial(k.t.Context(), addr)
		return err
	})
	k.t.Cleanup(func() { c.conn.Close() })
	go func() { c.ended <- c.increment() }()
	c.waitForProgress()
	return c
}

func (c *counter) increment() error {
	for r := bufio.NewReader(c.conn); !c.stop.Load(); {
		if err := c.conn.SetDeadline(time.Now().Add(timeout)); err != nil {
			return err
		}
		if _, err := io.WriteString(c.conn, "INCR counter\r\n"); err != nil {
			return err
		}
		line, err := r.ReadString('\n')
		if err != nil {
			return err
		}
		v, err := strconv.ParseInt(strings.TrimPrefix(strings.TrimSpace(line), ":"), 10, 64)
		if last := c.last.Load(); err != nil || last > 0 && v != last+1 { // another client may have counted before
			return fmt.Errorf("%q came after %d", line, c.last.Load())
		}
		c.last.Store(v)
		time.Sleep(requestInterval)
	}
	return nil
}

// waitForProgress waits until the client has counted further.
func (c *counter) waitForProgress() {
	c.k.t.Helper()
	from := c.last.Load()
	c.k.waitFor("the client makes progress", func() error {
		select {
		case err := <-c.ended:
			c.k.t.Fatalf("the connection has ended after %d: %v", c.last.Load(), err)
		default:
		}
		if c.last.Load() <= from {
			return fmt.Errorf("the counter is still at %d", from)
		}
		return nil
	})
}

// finish stops the client and returns the last value. Every earlier value was seen once.
func (c *counter) finish() int64 {
	c.k.t.Helper()
	c.stop.Store(true)
	if err := <-c.ended; err != nil {
		c.k.t.Fatalf("the connection has ended after %d: %v", c.last.Load(), err)
	}
	return c.last.Load()
}
