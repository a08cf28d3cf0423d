// Package mounts tells a container's own mounts from those of its host at the paths that a checkpoint declares as
// external. CRIU 4.2.1 takes every mount at such a path for the host's, and restores it as a bind of the host's source.
// It does so only in the mount namespace of init (try_resolve_ext_mount in criu/mount.c), and derives the others.
// The package also finds the mounts that CRIU would restore wrongly.
//
// The one rule for callers: the result holds only while the container is frozen.
package mounts

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Own returns the mounts that the container has put on top of those of its host, or in their place. All holds the
// mounts of its init.
func Own(ct runtime.Checkpoint, all []proc.Mount) []proc.Mount {
	var own []proc.Mount
	for _, m := range all {
		var sources []string
		for _, b := range ct.Binds {
			if b.Path == m.Mountpoint {
				sources = append(sources, b.Source)
			}
		}
		masked := slices.Contains(ct.Masked, m.Mountpoint)
		if !masked && len(sources) == 0 {
			continue
		}

		stacked := slices.ContainsFunc(all, func(below proc.Mount) bool {
			return below.ID == m.Parent && below.Mountpoint == m.Mountpoint
		})
		isMask := masked && path.Base(m.Root) == "null"
		if isMask || isKernelView(m, stacked) {
			continue
		}
		if !slices.ContainsFunc(sources, func(source string) bool { return shows(m, source, stacked) }) {
			own = append(own, m)
		}
	}
	return own
}

// HostDevices returns the devices of the host's mounts among the mounts of init, encoded as by proc.Mount.Device.
func HostDevices(ct runtime.Checkpoint, all []proc.Mount) map[uint64]bool {
	own := Own(ct, all)
	devices := map[uint64]bool{}
	for _, m := range all {
		bound := slices.ContainsFunc(ct.Binds, func(b runtime.Bind) bool { return b.Path == m.Mountpoint })
		external := bound || slices.Contains(ct.Masked, m.Mountpoint)
		if external && !slices.Contains(own, m) {
			devices[m.Device()] = true
		}
	}
	return devices
}

// Exemption returns the external resource with which CRIU's extension "mounts" dumps m like any other mount.
func Exemption(m proc.Mount) string { return fmt.Sprintf("own-mnt[%d]", m.ID) }

// isKernelView reports whether m is one of the host's mounts in /proc and /sys. Their sources may change while the
// container runs, so they are recognized by their kind.
func isKernelView(m proc.Mount, stacked bool) bool {
	if !strings.HasPrefix(m.Mountpoint, "/proc/") && !strings.HasPrefix(m.Mountpoint, "/sys/") {
		return false
	}
	switch m.FSType {
	case runtime.ProcFSType, "proc", "sysfs":
		return true
	case "cgroup":
		return !stacked
	case "tmpfs":
		options := "," + m.VFSOptions + ","
		ofHost := !strings.Contains(options, ",uid=") // the kernel omits only the host's root
		isRuncMask := strings.HasPrefix(options, ",ro,") && strings.Contains(options, ",nr_inodes=1,")
		holdsNoOwnFiles := ofHost || isRuncMask
		return holdsNoOwnFiles && !stacked
	}
	return false
}

// shows reports whether m is a bind of source.
func shows(m proc.Mount, source string, stacked bool) bool {
	want, err := stat(unix.AT_FDCWD, source)
	if m.FSType == "tmpfs" && device(want) != unix.Mkdev(uint32(m.Major), uint32(m.Minor)) {
		return false
	}
	if err != nil { // the host keeps no mount of /dev/pts, and shared storage may not answer
		replacesTerminals := m.Mountpoint == "/dev/pts" && m.FSType != "devpts"
		return !stacked && !replacesTerminals
	}
	got, reachable := statRoot(m)
	if !reachable {
		return hasRoot(m, source, want.Mnt_id)
	}
	return device(got) == device(want) && got.Ino == want.Ino
}

// hasRoot compares a covered mount with a source in one of the host's mounts, by their paths in the file system.
func hasRoot(m proc.Mount, source string, mountID uint64) bool {
	ofHost, _ := proc.Mounts(os.Getpid()) // without them, CRIU dumps m like any other mount or fails
	i := slices.IndexFunc(ofHost, func(h proc.Mount) bool { return uint64(h.ID) == mountID })
	source, err := filepath.EvalSymlinks(source)
	if i < 0 || err != nil {
		return false
	}
	host := ofHost[i]
	root := path.Join(host.Root, strings.TrimPrefix(source, host.Mountpoint))
	return host.Device() == m.Device() && root == path.Clean(m.Root)
}

// statRoot describes the file or directory that m shows. It reports false if another mount covers m.
func statRoot(m proc.Mount) (unix.Statx_t, bool) {
	fd, err := m.OpenPoint()
	if err != nil {
		return unix.Statx_t{}, false
	}
	defer unix.Close(fd)
	st, err := stat(fd, "")
	return st, err == nil && st.Mnt_id == uint64(m.ID)
}

// stat does not ask the server of a file system, which may be frozen or unreachable.
func stat(dir int, name string) (st unix.Statx_t, err error) {
	const flags = unix.AT_EMPTY_PATH | unix.AT_SYMLINK_NOFOLLOW | unix.AT_NO_AUTOMOUNT | unix.AT_STATX_DONT_SYNC
	err = unix.Statx(dir, name, flags, unix.STATX_TYPE|unix.STATX_INO|unix.STATX_MNT_ID, &st)
	return st, err
}

func device(st unix.Statx_t) uint64 { return unix.Mkdev(st.Dev_major, st.Dev_minor) }
