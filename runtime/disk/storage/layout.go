package storage

import (
	"fmt"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
)

// layout holds what mkfs.ext4 fixes for the life of a file system. A resize only adds or removes block groups.
type layout struct {
	groupSize   int64 // bytes
	groupInodes int64
	journal     int64 // bytes
	packed      int64 // groups whose bitmaps and inode tables lie together (flex_bg)
}

const (
	maxGroupSize   = 128 * mib
	maxGroupInodes = 8 * blockSize
	descriptorSize = 64
	groupMetadata  = 3 * blockSize // two bitmaps, and a share of the descriptors and their backups
)

func divideUp(n, by int64) int64 { return (n + by - 1) / by }
func roundUp(n, to int64) int64  { return divideUp(n, to) * to }

// newLayout returns the layout of a new image. Without a limit of files, even a partial group gets the inodes of a
// full one, because the groups that a growth adds get as many as the first.
func newLayout(limit runtime.Space) layout {
	l := layout{
		groupSize: maxGroupSize, groupInodes: maxGroupSize / bytesPerInode, journal: journalSize(limit), packed: 16,
	}
	if capacity(limit) >= 128<<30 { // halves the scattered blocks that each copy of the image must read and write
		l.packed = 64
	}
	if limit.Files == 0 {
		return l
	}
	data := capacity(limit) + l.journal
	groups := max(divideUp(data+limit.Files*inodeSize, maxGroupSize-groupMetadata),
		divideUp(limit.Files, maxGroupInodes))
	l.groupInodes = roundUp(divideUp(limit.Files, groups), blockSize/inodeSize)
	if l.groups(limit) < groups { // a group cannot have more inodes, so the groups must be smaller
		l.groupSize = roundUp(divideUp(data, groups)+l.overhead(), mib)
	}
	return l
}

// overhead returns the bytes of each group that files cannot use.
func (l layout) overhead() int64 { return l.groupInodes*inodeSize + groupMetadata }

func (l layout) groups(limit runtime.Space) int64 {
	return divideUp(capacity(limit)+l.journal, l.groupSize-l.overhead())
}

func (l layout) inodes(limit runtime.Space) int64 { return l.groups(limit) * l.groupInodes }

// size returns the size of an image that holds the limit plus the file system's own structures.
func (l layout) size(limit runtime.Space) int64 {
	groups := l.groups(limit)
	// ext4 drops a last group that is too small for a backup of the descriptors and some data blocks.
	smallest := (groups-1)*l.groupSize + l.overhead() + groups*descriptorSize + mib/2
	return roundUp(max(capacity(limit)+l.journal+groups*l.overhead(), smallest), mib)
}

// options returns the options of mkfs.ext4 for the groups.
func (l layout) options(limit runtime.Space) []string {
	return []string{
		"-g", fmt.Sprint(l.groupSize / blockSize), "-N", fmt.Sprint(l.inodes(limit)), "-G", fmt.Sprint(l.packed),
	}
}

// checkFiles refuses a limit of files that differs from the inodes that the file system has at the size of the limit.
// The limit that it was created with stays valid, unless the inode tables outgrow what quotas count for that limit.
func (l layout) checkFiles(created int64, limit runtime.Space) error {
	has := l.inodes(limit)
	usual := capacity(limit) / bytesPerInode
	about := func(n int64) int64 { return n + n/8 + maxGroupInodes }
	fits := has <= about(max(limit.Files, usual))
	switch {
	case limit.Files == created:
	case limit.Files == 0:
		fits = fits && has >= usual
	default:
		fits = limit.Files <= has && limit.Files >= has-has/4-4096
	}
	if fits {
		return nil
	}
	return runtime.UnsupportedError(fmt.Sprintf("a disk keeps the ratio of inodes to size that it was created with, "+
		"so at %s it has %d inodes; set --inodes %[2]d", directory.Amount(capacity(limit)), has))
}
