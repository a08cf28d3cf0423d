package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// counterSession is the client outside that increments the counter. Its methods are for one goroutine.
type counterSession struct {
	in    *os.File // each line requests a report; closing it stops the client
	out   *json.Decoder
	ended <-chan error
}

func (d *demo) startCounter(ctx context.Context, addr string) (*counterSession, error) {
	theirIn, in, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	out, theirOut := io.Pipe()
	s := &counterSession{in: in, out: json.NewDecoder(out)}
	ended := d.startOutside(ctx, theirIn, theirOut, "vzcluster", "demo-client", "count",
		fmt.Sprint(addr, ":", redisPort))
	outcome := make(chan error, 1)
	s.ended = outcome
	go func() {
		outcome <- <-ended
		close(outcome)
		theirIn.Close()
		theirOut.Close() // the decoder sees the end
	}()
	return s, nil
}

// report asks for a report.
func (s *counterSession) report() (countReport, error) {
	_, err := io.WriteString(s.in, "lap\n")
	return s.read(err)
}

// stop ends the counting after the reply to the last increment.
func (s *counterSession) stop() (countReport, error) {
	return s.read(s.in.Close())
}

func (s *counterSession) read(err error) (r countReport, _ error) {
	if err == nil {
		err = s.out.Decode(&r)
	}
	switch {
	case err != nil:
		if outcome := <-s.ended; outcome != nil {
			err = outcome
		}
		return r, fmt.Errorf("the counting client exited: %w", err)
	case r.Error != "":
		return r, fmt.Errorf("the counting client failed after %d increments: %s", r.Acked, r.Error)
	}
	return r, nil
}

// waitFor waits for more increments after from. It returns the last report, with the longest gap of all reports.
func (s *counterSession) waitFor(ctx context.Context, e *command.Env, from, more int64) (countReport, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	gap := 0.0
	for {
		r, err := s.report()
		if err != nil {
			return r, err
		}
		gap = max(gap, r.GapMS)
		if r.GapMS = gap; r.Acked >= from+more {
			return r, nil
		}
		if err := e.Sleep(ctx, 20*time.Millisecond); err != nil {
			return r, fmt.Errorf("redis has not responded for %s: %w", view.Millis(gap), err)
		}
	}
}

// shellSession is the ssh session that prints numbered lines until a file appears.
type shellSession struct {
	lines *lineChecker
	ended <-chan error
}

const shellStopFile = "/run/demo-end" // in the container

func (d *demo) startShell(ctx context.Context, key, addr string) *shellSession {
	const loop = "i=0; while [ ! -e " + shellStopFile + " ]; do i=$((i+1)); echo $i; sleep 0.02; done; echo end"
	s := &shellSession{lines: newLineChecker(time.Now)}
	s.ended = d.startOutside(ctx, nil, s.lines, "ssh", "-T", "-p", fmt.Sprint(sshPort), "-i", key, "-o",
		"BatchMode=yes", "-o", "LogLevel=ERROR",
		"-o", "StrictHostKeyChecking=accept-new", "-o", "UserKnownHostsFile="+key+".hosts", "root@"+addr, loop)
	return s
}

// check fails when the session has ended or a line is missing, and returns how many there were.
func (s *shellSession) check() (int, error) {
	lines, _, err := s.lines.state()
	select {
	case outcome := <-s.ended:
		return lines, fmt.Errorf("the ssh session closed after %d lines: %v", lines, outcome)
	default:
	}
	if err != nil {
		return lines, fmt.Errorf("the ssh session lost data: %w", err)
	}
	return lines, nil
}

// waitFor waits for more lines.
func (s *shellSession) waitFor(ctx context.Context, e *command.Env, from, more int) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for {
		n, err := s.check()
		if err != nil || n >= from+more {
			return n, err
		}
		if err := e.Sleep(ctx, 20*time.Millisecond); err != nil {
			return n, fmt.Errorf("the ssh session stalled after line %d: %w", n, err)
		}
	}
}
