package main

import (
	"bufio"
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

// harness runs the client.py of a program. Its comment describes what it reads and prints.
//
//go:embed catalog.py
var harness string

const (
	clientDir   = "/srv/clients" // in the client container; has a copy of each program's directory
	harnessPath = clientDir + "/catalog.py"
)

// client is a running client of one program. It numbers its requests, and ends at the first wrong answer.
type client struct {
	stored      int64         // the last request that the program had stored when the client connected
	firstAnswer time.Duration // from the first packet until the program had said that

	last    atomic.Int64 // the last request whose answer was right
	timeout time.Duration
	stdin   io.WriteCloser
	done    chan struct{}
	err     error // why it ended; valid once done is closed
}

// startClient starts the client of a program, and returns after its first answer. It tries only once.
func startClient(ctx context.Context, bed *testbed, p program, address string) (*client, error) {
	cmd := bed.command(ctx, "exec", clientContainer, "--", "python3", harnessPath, clientDir+"/"+p.name, address)
	var errs bytes.Buffer
	cmd.Stderr = &errs
	c := &client{timeout: bed.timeout, done: make(chan struct{})}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if c.stdin, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}

	answered := make(chan struct{})
	go func() {
		defer close(c.done)
		readErr := c.read(bufio.NewReader(stdout), answered)
		if err := errors.Join(readErr, cmd.Wait()); err != nil {
			c.err = fmt.Errorf("the client failed after request %d: %w: %s", c.last.Load(), err, tail(&errs))
		}
	}()
	select {
	case <-answered:
		return c, nil
	case <-c.done:
		return nil, c.endedEarly()
	case <-time.After(c.timeout):
		c.abort()
		return nil, fmt.Errorf("the client got no answer within %s", c.timeout)
	}
}

// read follows the client's output until it ends. It closes answered after the first line.
func (c *client) read(out *bufio.Reader, answered chan struct{}) error {
	if _, err := fmt.Fscanln(out, &c.stored, &c.firstAnswer); err != nil {
		return c.unreadable(out, err)
	}
	c.last.Store(c.stored)
	close(answered)
	for {
		var request int64
		if _, err := fmt.Fscanln(out, &request); err != nil {
			return c.unreadable(out, err)
		}
		c.last.Store(request)
	}
}

// unreadable ends a client that has printed something else than numbers. The end of the output is no error.
func (c *client) unreadable(out io.Reader, err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	c.stdin.Close()
	_, _ = io.Copy(io.Discard, out)
	return fmt.Errorf("client.py must not write to its standard output: %w", err)
}

func (c *client) endedEarly() error {
	if c.err != nil {
		return c.err
	}
	return errors.New("the client ended before it was asked to")
}

// progress waits until the program has answered some more requests.
func (c *client) progress() error {
	const requests = 10
	goal := c.last.Load() + requests
	deadline := time.After(c.timeout)
	for c.last.Load() < goal {
		select {
		case <-c.done:
			return c.endedEarly()
		case <-deadline:
			return fmt.Errorf("request %d got no answer within %s", c.last.Load()+1, c.timeout)
		case <-time.After(20 * time.Millisecond):
		}
	}
	return nil
}

// stop lets the client finish its request and disconnect. It returns an error if any answer was wrong.
func (c *client) stop() error {
	c.stdin.Close()
	select {
	case <-c.done:
		return c.err
	case <-time.After(c.timeout):
		return fmt.Errorf("request %d got no answer within %s", c.last.Load()+1, c.timeout)
	}
}

// abort ends the client in the middle of its request.
func (c *client) abort() {
	_, _ = io.WriteString(c.stdin, "abort\n") // fails if it has ended
	_ = c.stop()                              // its last request was expected to fail
}
