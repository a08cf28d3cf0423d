package sleep

import "context"

// MakeRoom puts one idle container to sleep before its time, and reports whether it found one.
func (k *Keeper) MakeRoom(ctx context.Context) bool { return k.sleepNeighbour(ctx, k.Store.State()) }
