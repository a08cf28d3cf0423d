package engine

import (
	"bytes"
	"context"
	"io"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// bootedMessage is what systemd writes to the boot log when every unit of the boot has started or failed.
const bootedMessage = "systemd[1]: Startup finished"

// WaitBooted waits until a container that was just started has finished its boot, and reports whether it has. It
// returns false when ctx is done or the container exits, and at once for an init that does not report the end of its
// boot. Only systemd does.
func (i *Inspector) WaitBooted(ctx context.Context, s runtime.Spec) bool {
	if !s.Systemd || s.Application != nil {
		return false
	}
	log, err := openLayerFile(i.disks, s.ID, bootLog)
	if err != nil {
		return false
	}
	defer log.Close()
	buffer := make([]byte, 64<<10)
	for offset := int64(0); ctx.Err() == nil; {
		n, err := log.ReadAt(buffer, offset)
		if bytes.Contains(buffer[:n], []byte(bootedMessage)) {
			return true
		}
		offset += int64(max(n-len(bootedMessage), 0)) // the message may be incomplete
		if err == nil {
			continue
		}
		if st, failed := i.oci.Status(s.ID); err != io.EOF || failed != nil || !st.Running {
			break
		}
		_ = wait.Sleep(ctx, 20*time.Millisecond) // the loop checks ctx
	}
	return false
}
