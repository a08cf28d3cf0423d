package runc

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// This test checks the errors for a runc that is missing, is not executable, or crashes.
func TestBrokenRunc(t *testing.T) {
	dir := t.TempDir()
	for name, tt := range map[string]struct{ script, words string }{
		"missing": {"", "cannot run runc; see 'vzcluster doctor': fork/exec " + filepath.Join(dir, "missing")},
		"broken":  {"\x00no program", "cannot run runc; see 'vzcluster doctor'"},
		"killed":  {"#!/bin/sh\nkill -9 $$\n", "runc start of container 101: signal: killed"},
	} {
		binary := filepath.Join(dir, name)
		if tt.script != "" {
			if err := testenv.WriteProgram(binary, []byte(tt.script)); err != nil {
				t.Fatal(err)
			}
		}
		r := New(Config{Binary: binary, State: filepath.Join(dir, "state"), Bundles: dir})
		if err := r.Start(t.Context(), 101); err == nil || !strings.HasPrefix(err.Error(), tt.words) ||
			strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
