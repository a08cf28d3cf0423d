package relief

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/usage/monitor"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// failsOnce refuses the first call of each kind.
type failsOnce struct {
	worker.Pressure
	confines, throttles int
}

func failFirst(calls *int) error {
	if *calls++; *calls == 1 {
		return errors.New("busy")
	}
	return nil
}

func (f *failsOnce) Confine(int64) error                  { return failFirst(&f.confines) }
func (f *failsOnce) Throttle(int, runtime.Throttle) error { return failFirst(&f.throttles) }

func TestFailedChangesAreRepeated(t *testing.T) {
	kernel := &failsOnce{}
	g := &Reliever{Kernel: kernel, Killer: &Killer{}, NoteThrottle: func(int) {}, Log: slog.New(slog.DiscardHandler)}
	g.runs = map[int]run{1: {known: true, throttle: runtime.Throttle{MilliCPU: 10}}}
	for range 3 {
		g.confine(state.NewState(), monitor.Reading{})
		g.applyBrakes(nil)
	}
	if kernel.confines != 2 || kernel.throttles != 2 {
		t.Errorf("the calls are %+v, want two of each", kernel)
	}
}
