package runtime

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestFull(t *testing.T) {
	for _, c := range []struct {
		err  error
		full bool
	}{
		{nil, false},
		{fmt.Errorf("copy it: %w", &os.PathError{Op: "write", Path: "/var/lib/x", Err: unix.ENOSPC}), true},
		{errors.New("cp: error writing '/var/lib/x': No space left on device"), true},
		{&os.PathError{Op: "write", Path: "/var/lib/x/vz-cgroups.img", Err: unix.ENOSPC}, true},
		// fs.inotify.max_user_watches
		{errors.New("criu: inotify-notify: Can't add watch: No space left on device"), false},
		{&os.PathError{Op: "write", Path: "/sys/fs/cgroup/cpuset/vzcluster/101/cgroup.procs", Err: unix.ENOSPC}, false},
		{errors.New("runc: unable to join session keyring: unable to create session key: disk quota exceeded"), false},
		{unix.EIO, false},
	} {
		if got := IsDiskFull(c.err); got != c.full {
			t.Errorf("%v: %t", c.err, got)
		}
	}
}

func TestExplain(t *testing.T) {
	full := fmt.Errorf("start it: %w", unix.ENOSPC)
	own := fmt.Errorf("%w: %w", ErrContainerDiskFull, full)
	for err, want := range map[error]string{
		full: "no space is left on the disk of host1; free some and try again",
		fmt.Errorf("%w: %w", ErrContainerInodes, full): ErrContainerInodes.Error(),
		own:                                      ErrContainerDiskFull.Error(),
		errors.New("host2 says: " + own.Error()): ErrContainerDiskFull.Error(),
		unix.EIO:                                 unix.EIO.Error(),
		fmt.Errorf("start container 101: %w",
			UnsupportedError("this host has the CPUs 0-1, not 7")): "host1 has the CPUs 0-1, not 7",
		fmt.Errorf("%w: listen to criu: connection reset by peer", ErrCutOff): ErrCutOff.Error(),
		errors.New(
			"runc create: signal: killed: no log was written",
		): "a helper program was killed on host1, perhaps because the host ran out of memory; try again",
	} {
		if got := Explain(err, "host1"); got != want || Explain(errors.New(got), "host2") != want {
			t.Errorf("%v is explained as %q", err, got)
		}
	}
}

func TestReachedQuotaIsAFullDisk(t *testing.T) {
	for _, err := range []error{fmt.Errorf("write: %w", unix.EDQUOT), errors.New("mkfs.ext4: Disk quota exceeded")} {
		if !IsDiskFull(err) {
			t.Errorf("%v is no full disk", err)
		}
	}
}
