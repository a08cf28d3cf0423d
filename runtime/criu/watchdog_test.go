package criu

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/checkpoint-restore/go-criu/v8/rpc"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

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
			_, err = s.do(rpc.CriuReqType_DUMP, &rpc.CriuOpts{ImagesDirFd: ptr(int32(0))}, nil)
			s.close()
			exited := s.killed()
			if err == nil || strings.Contains(err.Error(), "got nothing done") != (name == "stuck") || exited != (name == "stuck") {
				t.Errorf("after %s: killed %v, %v", time.Since(began), exited, err)
			}
		})
	}
}
