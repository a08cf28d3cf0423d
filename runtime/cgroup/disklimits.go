package cgroup

import (
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// ioRates are limits in bytes or operations per second. 0 is no limit.
type ioRates struct{ readBytes, writeBytes, reads, writes int64 }

// ratesOf returns the I/O limits of a container. The kernel has 32 bits for operations.
func ratesOf(l runtime.Limits) ioRates {
	return ioRates{l.ReadRate, l.WriteRate, min(l.ReadIOPS, math.MaxUint32), min(l.WriteIOPS, math.MaxUint32)}
}

// diskLimit is the limit on one block device, such as "8:0".
type diskLimit struct {
	device string
	ioRates
}

// A limit on the host's disk also delays what a container does for others: it reads the pages of a shared template, and
// sync(2) writes to every disk. Its neighbors then wait for it. A limit below lowBytes or lowOperations is therefore
// set on the container's own loop devices, and the host's disk gets sharedFactor times that threshold.
const (
	lowBytes      = 4 << 20
	lowOperations = 100
	sharedFactor  = 8
)

// split returns the limits for the host's disk and for each loop device with direct I/O. Such a device passes each
// request to the disk in the container's cgroup, so the same limit on both would make the request wait twice.
func (r ioRates) split() (disk, loop ioRates) {
	one := func(limit, low int64) (disk, loop int64) {
		if limit > 0 && limit < low {
			return sharedFactor * low, limit
		}
		return limit, 0
	}
	disk.readBytes, loop.readBytes = one(r.readBytes, lowBytes)
	disk.writeBytes, loop.writeBytes = one(r.writeBytes, lowBytes)
	disk.reads, loop.reads = one(r.reads, lowOperations)
	disk.writes, loop.writes = one(r.writes, lowOperations)
	return disk, loop
}

// diskLimits returns what to set for the I/O limits of a container, including the removal of its earlier ones.
func (m *Manager) diskLimits(id int, want ioRates) (limits []diskLimit, err error) {
	if want != (ioRates{}) {
		if limits, err = m.wantedDiskLimits(id, want); err != nil {
			return nil, err
		}
	}
	for _, device := range m.limitedDisks(id) {
		if !slices.ContainsFunc(limits, func(l diskLimit) bool { return l.device == device }) {
			limits = append(limits, diskLimit{device: device})
		}
	}
	return limits, nil
}

func (m *Manager) wantedDiskLimits(id int, want ioRates) ([]diskLimit, error) {
	disk, err := backingDisk(m.disk)
	if err != nil {
		return nil, runtime.UnsupportedError("cannot limit I/O on this host: " + err.Error())
	}
	limits := []diskLimit{{disk, want}}
	if m.mounts == nil {
		return limits, nil
	}
	onDisk, onLoop := want.split()
	for _, dir := range m.mounts(id) {
		loop, err := backingDisk(dir)
		if err != nil {
			continue
		}
		limits[0].ioRates = onDisk
		// The image may lie in a storage pool on another disk.
		if other := diskOfImage(loop); other != "" &&
			!slices.ContainsFunc(limits, func(l diskLimit) bool { return l.device == other }) {
			limits = append(limits, diskLimit{other, onDisk})
		}
		if !isDirect(loop) { // through the page cache, the disk does not always learn who has written
			limits = append(limits, diskLimit{loop, want})
		} else if onLoop != (ioRates{}) {
			limits = append(limits, diskLimit{loop, onLoop})
		}
	}
	return limits, nil
}

// diskOfImage returns the disk that holds the file of a loop device, or "".
func diskOfImage(device string) string {
	image, err := os.ReadFile("/sys/dev/block/" + device + "/loop/backing_file")
	if err != nil {
		return ""
	}
	disk, _ := backingDisk(filepath.Dir(string(image)))
	return disk
}

// isDirect reports whether a loop device bypasses the page cache of its file.
func isDirect(device string) bool {
	n, _ := readNumber("/sys/dev/block/" + device + "/loop/dio")
	return n == 1
}

// limitedDisks returns the disks on which a container currently has an I/O limit.
func (m *Manager) limitedDisks(id int) (disks []string) {
	kind := m.ioLimits()
	for _, name := range kind.files {
		b, _ := os.ReadFile(filepath.Join(m.tree.root, kind.hierarchy, m.Path(id), name)) // no file means no limit
		for line := range strings.Lines(string(b)) {
			if disk, _, ok := strings.Cut(line, " "); ok && !slices.Contains(disks, disk) {
				disks = append(disks, disk)
			}
		}
	}
	return disks
}

// LimitsIO implements runtime.CgroupStats.
func (m *Manager) LimitsIO(id int) (limited bool) {
	kind := m.ioLimits()
	kind.each(filepath.Join(m.tree.root, kind.hierarchy, m.Path(id)), func(file string) {
		limited = limited || kind.limitsIn(file) != ""
	})
	return limited
}
