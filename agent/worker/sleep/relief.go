package sleep

import "context"

// SleepEarly puts one idle container to sleep before its time, and reports whether it found one.
func (k *Manager) SleepEarly(ctx context.Context) bool {
	return k.sleepNeighbour(ctx, k.Store.State(), false) // one that waits for a timer would wake again at once
}
