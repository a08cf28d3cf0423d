package engine

import (
	"errors"
	"os"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

// The host keeps its name even if a host process reuses the PID of a container's init.
func TestHostKeepsItsName(t *testing.T) {
	name, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	if err := setHostname(os.Getpid(), name); !errors.Is(err, runtime.ErrNotRunning) {
		t.Error(err)
	}
}
