package local

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

func TestStalledCopyDoesNotBlockAStop(t *testing.T) {
	for _, running := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			ctx, revoke := context.WithCancel(t.Context())
			unlocks := make(chan bool, 2)
			finish := unlockIfStalled(ctx, func() { unlocks <- true }, func() bool { return running })
			revoke()
			<-time.After(2 * stall.Timeout)
			if unlocked := len(unlocks) > 0; unlocked != running {
				t.Errorf("running: %t, unlocked: %t", running, unlocked)
			}
			finish()
			if len(unlocks) != 1 {
				t.Errorf("it unlocked %d times", len(unlocks))
			}
		})
	}
}
