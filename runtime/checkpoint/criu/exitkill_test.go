package criu

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestCRIUWithoutExitKillIsRejected(t *testing.T) {
	const installed = "/var/cache/vzcluster/bin/criu"
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, installed)
	if _, err := (&Criu{Binary: installed}).queryVersion(); err != nil {
		t.Fatal(err)
	}
	noPreload := filepath.Join(t.TempDir(), "criu") // ignores LD_PRELOAD, like a static binary
	if err := testenv.WriteProgram(noPreload,
		[]byte("#!/bin/sh\nunset LD_PRELOAD\nexec "+installed+` "$@"`)); err != nil {
		t.Fatal(err)
	}
	if _, err := (&Criu{Binary: noPreload}).queryVersion(); err == nil ||
		!strings.Contains(err.Error(), "linked dynamically") {
		t.Errorf("got %v", err)
	}
}
