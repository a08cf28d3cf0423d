package agent

import (
	"os/exec"
	"testing"

	"github.com/vzcluster/vzcluster/agent/config"
)

// An agent that restarts itself locks its data directory again while it still starts other programs.
func TestLockIsFreeWhileProgramsStart(t *testing.T) {
	a := &Agent{cfg: config.Config{DataDir: t.TempDir()}}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range 100 {
			_ = exec.Command("true").Run()
		}
	}()
	for {
		unlock, err := a.lock()
		if err != nil {
			t.Fatal(err)
		}
		unlock()
		select {
		case <-done:
			return
		default:
		}
	}
}
