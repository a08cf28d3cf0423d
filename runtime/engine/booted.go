package engine

import (
	"bytes"
	"context"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// bootedMessage is what systemd logs when every unit of the boot has started or failed.
const bootedMessage = "systemd[1]: Startup finished"

// WaitBooted waits until a container that was just started has finished its boot, and reports whether it has. It
// returns false when ctx is done or the container exits, and at once for an init that does not report the end of its
// boot. Only systemd does.
func (i *Inspector) WaitBooted(ctx context.Context, s runtime.Spec) bool {
	if !s.Systemd || s.Application != nil {
		return false
	}
	for cursor := uint64(0); ctx.Err() == nil; {
		var text []byte
		text, cursor = initMessages(i.oci, i.disks, s.ID, cursor)
		withoutJournal, _ := i.tail(s.ID, bootLog) // the container may have removed it
		if bytes.Contains(append(text, withoutJournal...), []byte(bootedMessage)) {
			return true
		}
		if st, err := i.oci.Status(s.ID); err != nil || !st.Running {
			break
		}
		_ = wait.Sleep(ctx, 20*time.Millisecond) // the loop checks ctx
	}
	return false
}
