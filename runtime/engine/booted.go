package engine

import (
	"context"
	"io"
	"io/fs"
	"regexp"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// bootedMessage is what systemd logs when every unit of the boot has started or failed.
var bootedMessage = regexp.MustCompile(`systemd\[1\]: Startup finished`)

// mountedMessage matches what systemd logs after it has mounted the local file systems and emptied /tmp.
var mountedMessage = regexp.MustCompile(
	`systemd\[1\]: (Reached target (sysinit\.target|System Initialization)|Startup finished)`,
)

// earlyBoot is how long after a start a copy into the container waits for mountedMessage.
const earlyBoot = time.Minute

// WaitBooted waits until a container that was just started has finished its boot, and reports whether it has. It
// returns false when ctx is done or the container exits, and at once for an init that does not report the end of its
// boot. Only systemd does.
func (i *Inspector) WaitBooted(ctx context.Context, s runtime.Spec) bool {
	if !s.Systemd || s.Application != nil {
		return false
	}
	return i.waitForMessage(ctx, s.ID, bootedMessage)
}

func (i *Inspector) waitForMessage(ctx context.Context, id int, message *regexp.Regexp) bool {
	for cursor := uint64(0); ctx.Err() == nil; {
		var text []byte
		text, cursor = i.guests.initMessages(id, cursor)
		withoutJournal, _ := i.tail(id, bootLog) // the container may have removed it
		if message.Match(append(text, withoutJournal...)) {
			return true
		}
		if st, err := i.oci.Status(id); err != nil || !st.Running {
			break
		}
		_ = wait.Sleep(ctx, 20*time.Millisecond) // the loop checks ctx
	}
	return false
}

// bootBegan returns the zero time if the container has exited, or if a volume covers its /dev.
func (i *Inspector) bootBegan(id int) time.Time {
	bootID, _ := readGuest(i.guests, id, stall.Timeout, func(files fs.FS) fs.FileInfo {
		info, _ := fs.Stat(files, runtime.BootIDFile) // a restore changes the age of init
		return info
	})
	if bootID == nil {
		return time.Time{}
	}
	return bootID.ModTime()
}

// isBooting reports whether systemd has yet to start some units.
func (i *Inspector) isBooting(s runtime.Spec) bool {
	const longestBoot = 5 * time.Minute // later, the journal may have dropped the message
	if !s.Systemd || s.Application != nil || time.Since(i.bootBegan(s.ID)).Abs() > longestBoot {
		return false
	}
	text, _ := i.guests.initMessages(s.ID, 0)
	withoutJournal, _ := i.tail(s.ID, bootLog) // the container may have removed it
	return !bootedMessage.Match(append(text, withoutJournal...))
}

// waitForMounts waits for mountedMessage if a container has just started. It returns false if it has waited in vain.
func (i *Inspector) waitForMounts(ctx context.Context, id int) bool {
	began := i.bootBegan(id)
	if time.Since(began).Abs() >= earlyBoot {
		return true
	}
	ctx, cancel := context.WithDeadline(ctx, began.Add(earlyBoot))
	defer cancel()
	return i.waitForMessage(ctx, id, mountedMessage)
}

// systemdRoot is the root of a running container with systemd, whose boot may still hide or delete new files.
type systemdRoot struct {
	runtime.Inside
	waitForMounts func() bool
}

// Unpack implements runtime.Inside.
func (r systemdRoot) Unpack(name string, archive io.Reader, options runtime.UnpackOptions) error {
	if !r.waitForMounts() && options.Dropped != nil {
		options.Dropped("the container is still booting, and may hide or delete files in directories such as /tmp")
	}
	return r.Inside.Unpack(name, archive, options)
}
