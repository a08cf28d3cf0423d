package criu

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestCriuWithoutTheTetherIsRefused(t *testing.T) {
	const installed = "/var/cache/vzcluster/bin/criu"
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, installed)
	if _, err := (&Criu{Binary: installed}).askVersion(); err != nil {
		t.Fatal(err)
	}
	deaf := filepath.Join(t.TempDir(), "criu") // to the variable, as one that is linked statically
	if err := os.WriteFile(deaf, []byte("#!/bin/sh\nunset LD_PRELOAD\nexec "+installed+` "$@"`), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := (&Criu{Binary: deaf}).askVersion(); err == nil || !strings.Contains(err.Error(), "linked dynamically") {
		t.Errorf("got %v", err)
	}
}
