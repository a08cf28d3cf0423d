package runtime

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"syscall"
)

// IsDiskFull reports whether err was caused by a full disk or a reached quota, as of a ZFS dataset. It also checks the
// text, because child processes report errors only as text. It excludes the ENOSPC that the kernel returns for inotify
// watches, namespaces, keys and cgroups without CPUs.
func IsDiskFull(err error) bool {
	if err == nil {
		return false
	}
	// The files and steps of a checkpoint are named after what they save, such as cgroups.
	file, isFile := errors.AsType[*fs.PathError](err)
	if isFile && strings.HasSuffix(file.Path, ImageSuffix) && IsNoSpace(file) {
		return true
	}

	text := strings.ToLower(err.Error())
	if slices.ContainsFunc([]string{"notify", "namespace", "unshare", "cgroup", "session key"},
		func(table string) bool { return strings.Contains(text, table) }) {
		return false
	}
	saysSo := strings.Contains(text, syscall.ENOSPC.Error()) || strings.Contains(text, syscall.EDQUOT.Error())
	return IsNoSpace(err) || saysSo
}

// IsNoSpace reports whether err matches ENOSPC or EDQUOT. A ZFS dataset that has reached its quota returns the latter.
func IsNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// ErrContainerDiskFull marks a failure caused by the container's disk limit rather than by the host's disk.
var ErrContainerDiskFull = errors.New("the container's disk is full (the host's is not); " +
	"enlarge it with 'vzcluster set --disk', or delete files in the container")

// ErrContainerInodes marks a failure caused by the container's limit on the number of files.
var ErrContainerInodes = errors.New("the container's disk has no free inodes; " +
	"delete files in the container, or enlarge the disk with 'vzcluster set --disk'")

// IsKilled reports whether err was caused by a child process getting SIGKILL, for example from the OOM killer.
func IsKilled(err error) bool {
	// errors from other hosts arrive as text
	return err != nil && strings.Contains(err.Error(), "signal: "+syscall.SIGKILL.String())
}

// Explain returns a message for the user about an error on the named host. It reduces the many forms of a full disk or
// a killed program to one sentence each.
func Explain(err error, host string) string {
	if why := UnsupportedError(""); errors.As(err, &why) {
		return strings.Replace(string(why), "this host", host, 1)
	}
	if why := StartError(""); errors.As(err, &why) {
		return string(why)
	}
	if errors.Is(err, ErrTrialFailed) {
		return CheckpointFailure(err.Error())
	}
	for _, says := range []error{ErrContainerDiskFull, ErrContainerInodes, ErrBroken, ErrCutOff} {
		if strings.Contains(err.Error(), says.Error()) { // errors from other hosts arrive as text
			return says.Error()
		}
	}
	switch {
	case IsDiskFull(err):
		return fmt.Sprintf("no space is left on the disk of %s; free some and try again", host)
	case IsKilled(err) && !strings.Contains(err.Error(), "got nothing done"): // the watchdog killed that one
		return fmt.Sprintf("a helper program was killed on %s, perhaps because the host ran out of memory; try again",
			host)
	}
	return err.Error()
}

// IsDiskFault reports whether err comes from the host's disk, so that the same attempt could succeed on another host.
func IsDiskFault(err error) bool {
	if errors.Is(err, ErrContainerDiskFull) || errors.Is(err, ErrContainerInodes) {
		return false
	}

	// Opening a file of the host for writing fails with EPERM only if the file is immutable.
	var path *fs.PathError
	immutable := errors.As(err, &path) && strings.HasSuffix(path.Path, ImageSuffix) && errors.Is(err, syscall.EPERM)
	failing := errors.As(err, new(MountError)) || errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EROFS)
	return immutable || failing || IsDiskFull(err)
}
