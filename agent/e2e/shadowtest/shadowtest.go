// Package shadowtest provides a workload that compares its memory with a shadow copy, for the end-to-end tests on one
// kernel and on QEMU machines. testdata/shadow.c describes what it does.
//
// The one rule for callers: install the program as /bin/shadow, in a container with at least 512 MiB of memory.
package shadowtest

import (
	"bytes"
	_ "embed"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Shell commands for the container. Each fails if the workload has found a difference, and prints it.
const (
	Start = "{ setsid shadow start </dev/null >/dev/null 2>&1 & } && " + Resume
	Alone = "{ setsid shadow alone </dev/null >/dev/null 2>&1 & } && " + Resume // like Start, without lasting children
	// pauses the workload and checks all pages and mappings
	Check = "shadow check"
	// returns when the workload has made progress
	Resume = "shadow resume"
)

//go:embed testdata/shadow.c
var source []byte

// Build compiles the workload and returns the path of a static program, which exists until the test ends.
func Build(t *testing.T) string {
	t.Helper()
	testenv.NeedPrograms(t, "gcc")
	program := filepath.Join(t.TempDir(), "shadow")
	gcc := exec.CommandContext(t.Context(), "gcc", "-O2", "-static", "-pthread", "-o", program, "-x", "c", "-")
	gcc.Stdin = bytes.NewReader(source)
	if out, err := gcc.CombinedOutput(); err != nil {
		t.Fatalf("compile the workload: %v: %s", err, out)
	}
	return program
}
