// Package pool defines a storage pool: a place that keeps the bytes of disks. A pool knows nothing of file systems,
// containers or copies. Package storage implements those once, for every kind of pool.
//
// The one rule for callers: calls that change the same disk must not overlap.
package pool

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/vzcluster/vzcluster/runtime"
)

// Ref names a disk. It stays the same for the life of the disk, whatever its owner and its role are.
type Ref struct {
	Pool string // the name of the storage pool
	ID   string // opaque; unique in the pool
}

// String returns the form POOL/ID.
func (r Ref) String() string { return r.Pool + "/" + r.ID }

// ErrUnavailable reports a pool that cannot be used now, such as a directory whose disk is not mounted. It says nothing
// about the disks in the pool, so it never matches fs.ErrNotExist.
var ErrUnavailable = errors.New("the storage pool is not available")

// Unavailable returns an ErrUnavailable for the pool with this name. The reason ends with the remedy.
func Unavailable(name, reason string) error {
	return unavailable{runtime.UnsupportedError(fmt.Sprintf("the storage pool %s is not available: %s", name, reason))}
}

// unavailable is both a message for the user and ErrUnavailable.
type unavailable struct{ runtime.UnsupportedError }

func (e unavailable) Unwrap() []error { return []error{e.UnsupportedError, ErrUnavailable} }

// Pool keeps disks. Its methods return ErrUnavailable if the pool cannot be used, fs.ErrNotExist for a disk that an
// available pool does not have, and an error that matches ENOSPC if the pool is full. Sizes are in bytes, and are
// multiples of 1 MiB. An ID has at most 32 lowercase letters and digits.
type Pool interface {
	// Create creates a disk that reads as zeros. With reserve, writes to it do not fail for lack of space, if the pool
	// can promise that. Create returns fs.ErrExist if the ID is in use.
	Create(ctx context.Context, id string, size int64, reserve bool) error
	// Clone creates a disk with the contents of another one, which may be in use. The clone has all writes that were
	// complete before the call, and may have any of the later ones. In a Fencer it has the state of one instant. Clone
	// returns errors.ErrUnsupported if it would have to copy the blocks.
	Clone(ctx context.Context, from, to string) error
	// Open opens the bytes of a disk: a regular file or a block device. With write, it waits a few seconds for a disk
	// that is mounted, and keeps Attach from succeeding until the disk is released or closed.
	Open(ctx context.Context, id string, write bool) (*Disk, error)
	// Attach returns the open block device of a disk, and writes nothing. A disk has at most one device. A minor
	// number other than zero selects it; the error is runtime.ErrDeviceTaken if that number cannot be had.
	Attach(ctx context.Context, id string, minor uint32) (*os.File, error)
	// Device returns the open block device of a disk that is in use, or nil. It must be cheap and run no program.
	Device(id string) (*os.File, error)
	// Resize sets the size of a disk, and of its device if it has one. Added bytes read as zeros. Without reserve, the
	// disk may return the space that it has not written. The disk may be open for writing, and may grow while it is
	// mounted.
	Resize(ctx context.Context, id string, size int64, reserve bool) error
	// Remove deletes a disk (idempotent).
	Remove(ctx context.Context, id string) error
	// List describes the pool and its disks.
	List(ctx context.Context) (Listing, error)
	// Path returns the file or device node that an administrator would use for a disk. It need not exist. It is
	// the ID between a fixed prefix and suffix, which no other pool of the host has.
	Path(id string) string
}

// Protector is a Pool of block devices. These have no times that would show a write during an earlier boot.
type Protector interface {
	// Protect makes an unused disk read-only, also after a reboot, until it is attached or opened for writing.
	Protect(ctx context.Context, id string) error
}

// Fencer is a shared Pool that can cut a host off from a disk.
type Fencer interface {
	// Exists returns nil if the pool has a disk, which any host may have created. It does not attach the disk.
	Exists(ctx context.Context, id string) error
	// Fence returns when no write of the host that has a disk attached can reach it any more.
	Fence(ctx context.Context, id string) error
}

// Chained is a Pool whose clones read through a chain of their originals.
type Chained interface {
	// HandOver is Clone for a clone that is to replace its original. The pool prefers to shorten a chain there.
	HandOver(ctx context.Context, from, to string) error
	// Shorten copies the data of the long chains below the disks whose IDs have one of some prefixes. The disks may be
	// in use. It may take long, and must be called periodically. Its calls must not overlap.
	Shorten(ctx context.Context, prefixes ...string) error
}

// Disk is the open bytes of a disk. Use Size instead of Stat, which does not know the size of a block device.
type Disk struct {
	*os.File
	Size     int64
	Reserved bool         // it has all of its space, so its file system must not discard blocks
	Release  func() error // allows Attach while the disk stays open; nil unless it is open for writing
	// Data returns the parts of a block device outside of which it reads as zeros now. If it is nil, a copy of a
	// block device may have to read all of it. A regular file tells by SEEK_DATA.
	Data func() (runtime.Extents, error)
}

// Listing describes a pool.
type Listing struct {
	Disks     map[string]int64 // the bytes that each disk takes in the pool, by ID
	Size      int64            // bytes, in total
	Available int64            // bytes that disks can still take
	Reserves  bool             // Create and Resize can reserve space
	Clones    bool             // Clone is supported
	Warning   string           // a condition that will make writes fail if it lasts, with the remedy; usually empty
	ReadOnly  bool             // the pool knows that it accepts no new disks
}

// LowPercent is the share of a pool that stays free for the writes to its disks. Reservations alone do not reach it.
const LowPercent = 5

// NearlyFull reports whether less than LowPercent of the pool is available.
func (l Listing) NearlyFull() bool { return l.Available < l.Size/100*LowPercent }

// Usable returns the bytes that new disks, copies and growth may take. A pool that reserves nothing must not become
// nearly full through them, because every write to its disks needs space.
func (l Listing) Usable() int64 {
	switch {
	case l.NearlyFull():
		return 0
	case l.Reserves:
		return l.Available
	}
	return l.Available - l.Size/100*LowPercent
}
