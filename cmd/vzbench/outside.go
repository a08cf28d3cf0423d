package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// echoPeriod is the delay between lines sent over the SSH session.
const echoPeriod = 5 * time.Millisecond

// receive records when stamps from the address sender arrive at the outside machine, until ctx is done.
func (b *bench) receive(ctx context.Context, sender, port string) *series {
	return b.records(ctx, outsideStamp, "receive", port, sender)
}

// records runs a command on the outside machine and collects the times that it prints. Each record is a sequence number
// and a time in Unix nanoseconds.
func (b *bench) records(ctx context.Context, command ...string) *series {
	return readRecords(ctx, func(out io.Writer) error {
		code, err := b.lab.Exec(ctx, lab.Outside, command, nil, out, os.Stderr)
		if err == nil {
			err = fmt.Errorf("%s exited with code %d", strings.Join(command, " "), code)
		}
		return err
	})
}

// readRecords collects the times of the records that run writes, until ctx is done. run returns why it ended.
func readRecords(ctx context.Context, run func(out io.Writer) error) *series {
	s := &series{}
	r, w, err := os.Pipe()
	if err != nil {
		s.end(err)
		return s
	}
	go func() {
		defer r.Close()
		var record [16]byte
		for ctx.Err() == nil {
			if _, err := io.ReadFull(r, record[:]); err != nil {
				return
			}
			s.add(int64(binary.LittleEndian.Uint64(record[8:])))
		}
	}()
	go func() {
		defer w.Close()
		s.end(run(w))
	}()
	return s
}

// ssh opens an echoing SSH session from the outside machine, and records when each reply arrives.
func (b *bench) ssh(ctx context.Context, address string) *series {
	s := &series{}
	ctx, cancel := context.WithCancel(ctx)
	inR, inW, err1 := os.Pipe()
	outR, outW, err2 := os.Pipe()
	if err := errors.Join(err1, err2); err != nil {
		s.end(err)
		cancel()
		return s
	}
	command := []string{
		"ssh", "-i", keyFile, "-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-o",
		"LogLevel=QUIET",
		"-o", "BatchMode=yes", "-o", "ConnectTimeout=5", "root@" + address, "cat",
	}
	go func() {
		defer inR.Close()
		defer outW.Close()
		code, err := b.lab.Exec(ctx, lab.Outside, command, inR, outW, nil)
		if err == nil {
			err = fmt.Errorf("the ssh session exited with code %d", code)
		}
		s.end(err)
	}()
	go func() {
		defer cancel()
		defer inW.Close()
		defer outR.Close()
		s.end(pingPong(ctx, inW, outR, s))
	}()
	return s
}

// pingPong sends lines and waits for each to come back.
func pingPong(ctx context.Context, w io.Writer, r io.Reader, s *series) error {
	lines := bufio.NewReader(r)
	for n := 0; ; n++ {
		sent := fmt.Sprintln(n)
		if _, err := io.WriteString(w, sent); err != nil {
			return err
		}
		got, err := lines.ReadString('\n')
		if err != nil {
			return fmt.Errorf("the echo connection broke: %w", err)
		}
		if got != sent {
			return fmt.Errorf("the echo of %q is %q", sent, got)
		}
		s.add(time.Now().UnixNano())
		if err := wait.Sleep(ctx, echoPeriod); err != nil {
			return err
		}
	}
}
