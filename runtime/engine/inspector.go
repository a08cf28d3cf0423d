package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/procwait"
)

// Inspector reports whether containers run and how they exited.
type Inspector struct {
	dir     dataDir
	oci     runtime.OCI
	cgroups runtime.Cgroups
	roots   runtime.Roots
	disks   Disks
}

// Status says what the kernel knows of a container.
func (i *Inspector) Status(id int) (runtime.Status, error) {
	st, err := i.oci.Status(id)
	if err != nil || !st.Running {
		st.Left = err == nil && i.roots.Mounted(id) // that is what goes last
		return st, err
	}
	st.Frozen, err = i.cgroups.Frozen(id)
	return st, err
}

// List returns the CTIDs that have any data on this host.
func (i *Inspector) List() ([]int, error) { return i.dir.list() }

// AllPIDs are those of all processes in containers.
func (i *Inspector) AllPIDs() (all []int, err error) {
	ids, err := i.dir.list()
	for _, id := range ids {
		pids, _ := i.cgroups.PIDs(id) // none: it does not run
		all = append(all, pids...)
	}
	return all, err
}

// Wait returns when the container's init has ended, or with the context's error.
func (i *Inspector) Wait(ctx context.Context, id int) error {
	st, err := i.oci.Status(id)
	if err != nil || !st.Running {
		return err
	}
	return procwait.Wait(ctx, st.PID)
}

// WaitEnd is Wait, and says how it ended: init is ended by the kernel with a signal of its own when it reboots or halts.
// The kernel tells the parent only, which is this process, if it was made one (package reaper), for what it has started
// or restored itself.
func (i *Inspector) WaitEnd(ctx context.Context, id int) (runtime.End, error) {
	st, err := i.oci.Status(id)
	if err != nil || !st.Running {
		return "", err
	}
	status, err := procwait.Status(ctx, st.PID)
	if err != nil || !status.Signaled() {
		return "", err
	}
	switch status.Signal() {
	case unix.SIGHUP:
		return runtime.Rebooted, nil
	case unix.SIGINT:
		return runtime.Halted, nil
	}
	return "", nil
}

// lastWordsSize is how much of the end of a file is looked at.
const lastWordsSize = 4 << 10

// LastWords says how a container that does not run has ended by what its init wrote last, into the boot log or, as sysvinit and
// Upstart do, into wtmp. It is for those whose end nobody here was told of.
func (i *Inspector) LastWords(id int) (runtime.End, error) {
	for _, in := range []struct {
		path string
		says func([]byte) runtime.End
	}{{bootLog, endIn}, {"var/log/wtmp", lastRunlevel}} {
		b, err := i.tail(id, in.path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", fmt.Errorf("read how container %d has ended: %w", id, err)
		}
		if end := in.says(b); end != "" {
			return end, nil
		}
	}
	return "", nil
}

// tail reads the end of a file that a container has written.
func (i *Inspector) tail(id int, path string) ([]byte, error) {
	f, err := openLayerFile(i.disks, id, path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.NewSectionReader(f, max(0, st.Size()-lastWordsSize), lastWordsSize))
}

// Of a record of wtmp, see utmp(5).
const (
	wtmpSize     = 384
	wtmpRunlevel = 1
	wtmpBoot     = 2
)

// lastRunlevel finds in the records of wtmp what the last change of the runlevel since the boot was to.
func lastRunlevel(wtmp []byte) runtime.End {
	for ; len(wtmp) >= wtmpSize; wtmp = wtmp[:len(wtmp)-wtmpSize] {
		switch record := wtmp[len(wtmp)-wtmpSize:]; record[0] {
		case wtmpBoot:
			return ""
		case wtmpRunlevel:
			return map[byte]runtime.End{'0': runtime.Halted, '6': runtime.Rebooted}[record[4]]
		}
	}
	return ""
}

// endIn finds the last of the words with which systemd and busybox announce what they are about to ask the kernel for.
func endIn(log []byte) (end runtime.End) {
	at := -1
	for words, means := range map[string]runtime.End{
		"systemd-shutdown[1]: Rebooting":      runtime.Rebooted,
		"systemd-shutdown[1]: Powering off":   runtime.Halted,
		"systemd-shutdown[1]: Halting system": runtime.Halted,
		"Requesting system reboot":            runtime.Rebooted,
		"Requesting system poweroff":          runtime.Halted,
		"Requesting system halt":              runtime.Halted,
	} {
		if i := bytes.LastIndex(log, []byte(words)); i > at {
			at, end = i, means
		}
	}
	return end
}

// openLayerFile opens a file that a container has written. It may have put anything in its place: no link is followed, and what is no
// plain file is refused.
func openLayerFile(disks Disks, id int, path string) (*os.File, error) {
	layer, err := disks.OpenLayer(id)
	if err != nil {
		return nil, err
	}
	defer layer.Close()
	fd, err := unix.Openat2(int(layer.Fd()), path, &unix.OpenHow{
		Flags: unix.O_RDONLY | unix.O_NONBLOCK | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
	})
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), path)
	if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() {
		f.Close()
		return nil, fmt.Errorf("/%s is no plain file any more", path)
	}
	return f, nil
}
