package tmpfs

import (
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// claimRequest stands in the place of a reply's count if the builder asks for a superblock with a device number.
const claimRequest = math.MaxUint32

// A builder may repeat a claim, after 5 ms, until it has made this many.
const (
	maxClaims         = 50
	maxRequiredClaims = 300
)

// answerClaim creates the superblock of a file system context that the builder has configured. The superblock belongs
// to the user namespace in which the context was opened.
func (b *Builder) answerClaim() error {
	var request struct{ Minor, FD uint32 }
	if err := binary.Read(b.replies, binary.NativeEndian, &request); err != nil {
		return err
	}
	context, err := b.takeDescriptor(request.FD)
	if err != nil {
		return err
	}
	retry, err := b.devices.Claim(request.Minor, func() error { return unix.FsconfigCreate(context) })
	unix.Close(context)
	if err != nil {
		return err
	}

	b.claims++
	limit := maxClaims
	if required, _ := checkpoint.RequiredMinors.Exists(b.images); required { // checkMinors reports an error
		limit = maxRequiredClaims
	}
	return binary.Write(b.answers, binary.NativeEndian, retry && b.claims < limit)
}

func (b *Builder) takeDescriptor(fd uint32) (int, error) {
	process, err := unix.PidfdOpen(b.process.Process.Pid, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(process)
	return unix.PidfdGetfd(process, int(fd), 0)
}

// hasDevice reports whether a mount has a device number, which is encoded as by proc.Mount.Device.
func hasDevice(mount int, device uint32) bool {
	var st unix.Stat_t
	return unix.Fstat(mount, &st) == nil && deviceOf(unix.Major(st.Dev), unix.Minor(st.Dev)) == uint64(device)
}

// checkMinors fails unless the file systems on which processes rely are among those that have kept their numbers.
func checkMinors(images string, kept []uint32) error {
	required, err := checkpoint.RequiredMinors.Read(images)
	for _, minor := range required {
		if !slices.Contains(kept, minor) {
			return fmt.Errorf("an open file relies on the device number 0:%d of its tmpfs, which is in "+
				"use on this host; choose another host, or restart the container", minor)
		}
	}
	return err
}

// pin keeps the device number of a file system from being reused after the end of the container.
func pin(devices runtime.TmpfsDevices, v *view) error {
	fd, err := unix.FcntlInt(uintptr(v.fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("failed to keep the device number of a tmpfs: %w", err)
	}
	devices.Pin(os.NewFile(uintptr(fd), "tmpfs"))
	return nil
}

// numberedDevices returns the devices whose numbers a restore asks for. Those of services' namespaces are not among
// them.
func numberedDevices(init int) (map[uint64]bool, error) {
	all, err := proc.Mounts(init)
	numbered := map[uint64]bool{}
	for _, m := range all {
		if runtime.IsNumberedTmpfs(m.FSType, m.Mountpoint) && len(numbered) < maxNumbered {
			numbered[m.Device()] = true
		}
	}
	return numbered, err
}

// maxNumbered bounds the reservations for a container that stacks mounts.
const maxNumbered = 16
