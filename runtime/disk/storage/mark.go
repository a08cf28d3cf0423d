package storage

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/position"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// mark is a position that an image has reached. It lies beside the image's entry in the data directory, so a restore
// of the image alone leaves it ahead of the image. The zero value stands for none.
type mark struct {
	Position position.Position
	Stamp    [sha256.Size]byte // of a file's size and time; while they stay the same, so does the position

	// Mounting means that this package may have mounted the image after Position.MountedAt.
	Mounting bool
	// Doubt is the runtime.Integrity of an image that did not match the mark, and that this package has mounted anyway.
	// Those mounts add transactions and seals. It applies while the last mount has the time DoubtedAt, so it ends when
	// the right image is put back.
	Doubt     uint8
	DoubtedAt uint32
}

// marking orders the uses of each mark and the mounts of its image, by the path of the image.
var marking wait.Locks[string]

func markPath(image string) string { return image + ".mark" }

// readMark returns the zero mark for a file that is missing or damaged.
func readMark(image string) (m mark) {
	raw, _ := os.ReadFile(markPath(image))
	if len(raw) != crc32.Size+binary.Size(m) || binary.BigEndian.Uint32(raw) != crc32.ChecksumIEEE(raw[crc32.Size:]) {
		return mark{}
	}
	_, _ = binary.Decode(raw[crc32.Size:], binary.BigEndian, &m) // the size is right
	return m
}

// write overwrites the file in place, which also works on a full disk.
func (m mark) write(image string, durable bool) error {
	body, _ := binary.Append(nil, binary.BigEndian, m) // all fields have a fixed size
	f, err := os.OpenFile(markPath(image), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(append(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(body)), body...))
	if err == nil && durable {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// removeMarks precedes a change of some entries, whose sync of the directory also makes the removal durable.
func removeMarks(images ...string) error {
	for _, image := range images {
		unlock := marking.Lock(image)
		err := ignoreMissing(os.Remove(markPath(image)))
		unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// markOf returns the mark that an open disk has reached, given the one that it had.
func markOf(d *pool.Disk, old mark) (now mark, err error) {
	info, err := d.Stat()
	if err != nil {
		return now, err
	}
	if info.Mode().IsRegular() { // a device has no times
		now.Stamp = sha256.Sum256(fmt.Append(nil, info.Size(), info.ModTime().UnixNano()))
		if now.Stamp == old.Stamp {
			now.Position = old.Position
			return now, nil
		}
	}
	err = withAligned(position.BlockSize, func(buffer []byte) (err error) {
		now.Position, err = position.Read(d, buffer, old.Position)
		return err
	})
	return now, err
}

// withUnshared opens an image for reading. It does nothing in a shared pool, whose disks have no other copies.
func (s Images) withUnshared(image string, do func(*pool.Disk) error) error {
	p, err := s.locate(image)
	if err != nil || p.shared {
		return err
	}
	d, err := p.openDirect()
	if err != nil {
		return err
	}
	defer d.Close()
	return do(d)
}

// Mark implements runtime.Storage.
func (s Images) Mark(image string) error {
	return s.withUnshared(image, func(d *pool.Disk) error {
		defer marking.Lock(image)()
		old := readMark(image)
		now, err := markOf(d, old)
		if errors.Is(err, position.ErrFormat) {
			return ignoreMissing(os.Remove(markPath(image)))
		}
		if err != nil || now == old {
			return err
		}
		if err := d.Sync(); err != nil { // a power failure must not leave the image behind its mark
			return err
		}
		oldMisleads := old.Doubt != 0 || !now.Position.Continues(old.Position)
		return now.write(image, old != mark{} && oldMisleads)
	})
}

// announceMount precedes a mount, and durably stores in the mark what that mount would hide.
func (s Images) announceMount(image string) error {
	if readMark(image) == (mark{}) || s.Device(image) != 0 {
		return nil
	}
	defer marking.Lock(image)()
	m := readMark(image)
	found, err := s.verify(image, m)
	if err != nil || m == (mark{}) {
		return err
	}
	m.Doubt = 0
	if found == runtime.RolledBack || found == runtime.Diverged {
		m.Doubt = uint8(found)
	}
	m.Mounting = m.Doubt == 0
	return m.write(image, true)
}

// asOwnMount calls mount, and keeps Verify from taking that mount for one by another program.
func (s Images) asOwnMount(image string, mount func() error) error {
	defer marking.Lock(image)()
	err := mount()
	if err := s.markMount(image); err != nil {
		s.log().Warn("failed to record the mount of a disk", "image", image, "error", err)
	}
	return err
}

// markMount updates only the time of the mount, and only in a mark that exists.
func (s Images) markMount(image string) error {
	m := readMark(image)
	if m == (mark{}) {
		return nil
	}
	return s.withUnshared(image, func(d *pool.Disk) error {
		return withFirstBlock(d, func(block []byte) error {
			next := m
			next.Mounting = false
			if m.Doubt != 0 {
				next.DoubtedAt = position.MountTime(block)
			} else {
				next.Position.MountedAt = position.MountTime(block)
			}
			if next == m {
				return nil
			}
			return next.write(image, !m.Mounting)
		})
	})
}

// Unmark implements runtime.Storage.
func (Images) Unmark(image string) error { return removeMarks(image) }

// Verify implements runtime.Storage.
func (s Images) Verify(image string) (runtime.Integrity, error) {
	defer marking.Lock(image)()
	return s.verify(image, readMark(image))
}

func (s Images) verify(image string, old mark) (found runtime.Integrity, err error) {
	err = s.withUnshared(image, func(d *pool.Disk) error {
		var mounted bool
		found, mounted = s.Changes.Integrity(d.File)
		if mounted && old.Doubt != 0 {
			found = runtime.Integrity(old.Doubt)
		}
		if mounted || old == (mark{}) {
			return nil
		}
		now, err := markOf(d, old)
		isSealed := s.Changes != nil && found == runtime.Intact
		isExplained := isSealed || old.Mounting
		switch {
		case errors.Is(err, position.ErrFormat):
			found = runtime.Changed
		case err != nil:
			return err
		case old.Doubt != 0 && now.Position.MountedAt == old.DoubtedAt:
			found = runtime.Integrity(old.Doubt)
		case !now.Position.Includes(old.Position):
			found = runtime.RolledBack
		case !isExplained && !now.Position.Continues(old.Position):
			found = runtime.Diverged
		}
		return nil
	})
	return found, err
}
