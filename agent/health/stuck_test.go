package health

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
)

func TestStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Monitor{Timing: config.Timing{Unhealthy: time.Minute}}
		if m.Stuck() {
			t.Error("a monitor that has not started is stuck")
		}
		m.diagnosed.Store(new(time.Now()))
		for _, want := range []bool{false, true} {
			time.Sleep(40 * time.Second)
			if m.Stuck() != want {
				t.Errorf("Stuck() = %t after %v", !want, time.Since(*m.diagnosed.Load()))
			}
		}
	})
}
