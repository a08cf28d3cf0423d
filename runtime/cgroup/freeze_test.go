package cgroup

import (
	"context"
	"testing"
	"time"
)

// stuckFreezer completes a freeze only after it has been thawed once.
type stuckFreezer struct {
	control
	asked, thawed bool
}

func (f *stuckFreezer) setFrozen(_ string, on bool) error {
	f.asked, f.thawed = on, f.thawed || !on
	return nil
}

func (f *stuckFreezer) frozen(string) (requested, still bool, err error) {
	return f.asked, f.asked && f.thawed, nil
}

func TestStuckFreezeIsRepeated(t *testing.T) {
	for held, wait := range map[bool]time.Duration{false: time.Minute, true: 3 * firstAttempt} {
		m := &Manager{parent: "vz", control: &stuckFreezer{asked: held}}
		ctx, cancel := context.WithTimeout(t.Context(), wait)
		if err := m.freeze(ctx, ct); (err != nil) != held {
			t.Errorf("with an earlier freeze: %v; error: %v", held, err)
		}
		cancel()
	}
}
