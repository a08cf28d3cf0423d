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
	"github.com/vzcluster/vzcluster/runtime/engine/supervisor"
)

// Inspector reports whether containers run and how they exited.
type Inspector struct {
	dir     dataDir
	oci     runtime.OCI
	cgroups *sharedFreezer
	roots   runtime.Roots
	disks   Disks
	network runtime.Ports
	guests  *guestReader
}

// Status returns the state of a container according to the kernel.
func (i *Inspector) Status(id int) (runtime.Status, error) {
	st, err := i.oci.Status(id)
	if err != nil || !st.Running {
		st.Left = err == nil && i.roots.Mounted(id) // the root is released last
		return st, err
	}
	st.Paused = i.cgroups.paused(id)
	st.Frozen, err = i.cgroups.Frozen(id)
	return st, err
}

// NetworkFaults describes the addresses and default routes of nics that a running container lacks.
func (i *Inspector) NetworkFaults(id int, nics []runtime.NIC) ([]string, error) {
	st, err := i.oci.Status(id)
	if err != nil {
		return nil, err
	}
	if !st.Running {
		return nil, fmt.Errorf("container %d: %w", id, runtime.ErrNotRunning)
	}
	return i.network.Faults(st.PID, nics)
}

// List returns the CTIDs that have any data on this host.
func (i *Inspector) List() ([]int, error) { return i.dir.list() }

// AllPIDs returns the pids of all processes in containers.
func (i *Inspector) AllPIDs() (all []int, err error) {
	ids, err := i.dir.list()
	for _, id := range ids {
		pids, _ := i.cgroups.PIDs(id) // a stopped container has no cgroup
		all = append(all, pids...)
	}
	return all, err
}

// Wait blocks until the container's init exits or ctx is done.
func (i *Inspector) Wait(ctx context.Context, id int) error {
	st, err := i.oci.Status(id)
	if err != nil || !st.Running {
		return err
	}
	return procwait.Wait(ctx, st.PID)
}

// WaitExit is like Wait but also returns the exit reason. The kernel kills init with SIGHUP on a reboot and with SIGINT
// on a halt. It reports that to the parent, which is this process if it is a subreaper (package reaper) and has started
// or restored the container.
func (i *Inspector) WaitExit(ctx context.Context, id int) (runtime.ExitReason, error) {
	st, err := i.oci.Status(id)
	if err != nil || !st.Running {
		return "", err
	}
	status, err := procwait.Status(ctx, st.PID)
	if err == nil && status.Exited() {
		return runtime.Exited(status.ExitStatus()), nil
	}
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

// tailSize is the number of bytes that tail reads.
const tailSize = 4 << 10

// ExitReasonFromLog infers why a stopped container exited from its boot log or, for sysvinit and Upstart, from wtmp.
// For an application it reads the supervisor's record. Use it when WaitExit did not see the exit.
func (i *Inspector) ExitReasonFromLog(id int) (runtime.ExitReason, error) {
	if f, err := openLayerFile(i.disks, id, supervisor.StatusFile); err == nil {
		defer f.Close()
		return supervisor.ReadStatus(f).Exit, nil
	}
	// systemd-shutdown opens the boot log again, and so writes to its start.
	if f, err := openLayerFile(i.disks, id, bootLog); err == nil {
		defer f.Close()
		head, _ := io.ReadAll(io.LimitReader(f, tailSize)) // tail reports an error
		if end := parseExitReason(head); end != "" {
			return end, nil
		}
	}
	for _, in := range []struct {
		path string
		says func([]byte) runtime.ExitReason
	}{{bootLog, parseExitReason}, {"var/log/wtmp", lastRunlevel}} {
		b, err := i.tail(id, in.path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", fmt.Errorf("failed to read the exit reason of container %d: %w", id, err)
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
	return io.ReadAll(io.NewSectionReader(f, max(0, st.Size()-tailSize), tailSize))
}

// Size and types of wtmp records; see utmp(5).
const (
	wtmpSize     = 384
	wtmpRunlevel = 1
	wtmpBoot     = 2
)

// lastRunlevel returns the exit reason that the last runlevel change since the boot implies.
func lastRunlevel(wtmp []byte) runtime.ExitReason {
	for ; len(wtmp) >= wtmpSize; wtmp = wtmp[:len(wtmp)-wtmpSize] {
		switch record := wtmp[len(wtmp)-wtmpSize:]; record[0] {
		case wtmpBoot:
			return ""
		case wtmpRunlevel:
			return map[byte]runtime.ExitReason{'0': runtime.Halted, '6': runtime.Rebooted}[record[4]]
		}
	}
	return ""
}

// parseExitReason finds the last shutdown message of systemd or busybox in a boot log.
func parseExitReason(log []byte) (end runtime.ExitReason) {
	at := -1
	for words, means := range map[string]runtime.ExitReason{
		"systemd-shutdown[1]: Rebooting":      runtime.Rebooted,
		"systemd-shutdown[1]: Powering off":   runtime.Halted,
		"systemd-shutdown[1]: Halting system": runtime.Halted,
		"Requesting system reboot":            runtime.Rebooted,
		"Requesting system poweroff":          runtime.Halted,
		"Requesting system halt":              runtime.Halted,
	} {
		if i := bytes.LastIndex(log, []byte(words)); i > at {
			at = i
			end = means
		}
	}
	return end
}

// openLayerFile opens a file in a container's private layer. The container controls the path, so it follows no links
// and accepts only a regular file.
func openLayerFile(disks Disks, id int, path string) (*os.File, error) {
	layer, err := disks.OpenLayer(id)
	if err != nil {
		return nil, err
	}
	defer layer.Close()
	fd, err := unix.Openat2(int(layer.Fd()), path, &unix.OpenHow{
		Flags:   unix.O_RDONLY | unix.O_NONBLOCK | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
	})
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), path)
	if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() {
		f.Close()
		return nil, fmt.Errorf("/%s is not a regular file", path)
	}
	return f, nil
}
