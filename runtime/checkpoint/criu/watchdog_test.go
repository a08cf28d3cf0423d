package criu

import (
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/checkpoint-restore/go-criu/v8/rpc"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// An answer counts however late it is read: after CRIU has exited, and after the watchdog's timeout.
func TestLateAnswerIsRead(t *testing.T) {
	const success = `printf '\10\1\20\1' >&3; ` // type: DUMP, success: true
	for name, script := range map[string]string{
		"exited": success + "sleep 3 & exit", // the child keeps the socket open, as a restored process does
		"idle":   success + "exec cat <&3",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			binary := filepath.Join(t.TempDir(), name)
			if err := testenv.WriteProgram(binary, []byte("#!/bin/sh\n"+script+"\n")); err != nil {
				t.Fatal(err)
			}
			s, err := (&Criu{Binary: binary, StallTimeout: 100 * time.Millisecond}).start(job{})
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = unix.Kill(-s.cmd.Process.Pid, unix.SIGKILL); s.close() }()
			for s.waiting.Store(true); !s.hasAnswered(); {
				time.Sleep(time.Millisecond)
			}
			stop := s.startWatchdog()
			time.Sleep(500 * time.Millisecond) // this is how late the agent is
			stop()
			if resp, err := s.next(); !resp.GetSuccess() || s.stalled.Load() {
				t.Errorf("got %v, %v; killed: %v", resp, err, s.stalled.Load())
			}
			if name == "exited" {
				if _, err := s.next(); !errors.Is(err, io.EOF) {
					t.Errorf("after the answer: %v", err)
				}
			}
		})
	}
}

// A CRIU that makes no progress is killed. One that works is not, even if its children do the work.
func TestStalledCRIUIsKilled(t *testing.T) {
	scripts := map[string]string{
		"stuck": "exec sleep 60",
		"works": `(end=$(($(date +%s) + 4)); while [ $(date +%s) -lt $end ]; do :; done)`,
	}
	dir := t.TempDir()
	for name, script := range scripts { // write all first: a file that is open for writing cannot be executed
		if err := testenv.WriteProgram(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n")); err != nil {
			t.Fatal(err)
		}
	}
	for name := range scripts {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			binary := filepath.Join(dir, name)
			s, err := (&Criu{Binary: binary, StallTimeout: time.Second}).start(job{})
			if err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			_, err = s.do(rpc.CriuReqType_DUMP, &rpc.CriuOpts{ImagesDirFd: new(int32(0))}, nil)
			s.close()
			exited := s.killed()
			if err == nil || strings.Contains(err.Error(), "got nothing done") != (name == "stuck") ||
				exited != (name == "stuck") {
				t.Errorf("after %s: killed %v, %v", time.Since(began), exited, err)
			}
		})
	}
}
