package storage

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// e2fsck and resize2fs write the superblock field by field. If one is killed between two fields, the checksum is wrong,
// and neither the kernel nor e2fsck accepts the image. While they work on an image, its first kilobyte, which ext4 does
// not use, therefore holds a spare superblock. A replay of the journal replaces that kilobyte together with the
// superblock, and makes the spare obsolete. The fields that e2fsck writes afterwards do not describe the layout, so a
// new checksum and another run repair that case. See findings/e2fsck-tears-superblock-on-full-disk.sh.
const (
	superblockSize = 1024 // and its offset
	magicOffset    = 0x38
	stateOffset    = 0x3a
	stateErrors    = 2
	checksumOffset = superblockSize - 4
)

func superblockSum(b []byte) uint32 {
	return ^crc32.Checksum(b[:checksumOffset], crc32.MakeTable(crc32.Castagnoli))
}

func hasRightSum(b []byte) bool {
	return binary.LittleEndian.Uint32(b[checksumOffset:]) == superblockSum(b)
}

func isSuperblock(b []byte) bool {
	return binary.LittleEndian.Uint16(b[magicOffset:]) == unix.EXT4_SUPER_MAGIC
}

// withErrors returns a copy of a superblock that asks for a repair, and has a right checksum.
func withErrors(superblock []byte) []byte {
	b := slices.Clone(superblock)
	b[stateOffset] |= stateErrors
	binary.LittleEndian.PutUint32(b[checksumOffset:], superblockSum(b))
	return b
}

// guarded calls a program that changes a locked image but moves no blocks. After an error or a crash, recoverSuperblock
// brings back a valid superblock, with a flag that asks for a repair.
func guarded(image *os.File, program func(file string) error) error {
	former, err := recoverSuperblock(image)
	if err != nil {
		return err
	}
	if err := writeDurably(image, withErrors(former), 0); err != nil {
		return err
	}
	if err := errors.Join(program(image.Name()), image.Sync()); err != nil {
		_, unrecovered := recoverSuperblock(image)
		return errors.Join(err, unrecovered)
	}
	return writeDurably(image, make([]byte, superblockSize), 0)
}

// recoverSuperblock undoes what an interrupted program has done to the superblock of a locked image, and returns it.
func recoverSuperblock(image *os.File) ([]byte, error) {
	if err := restoreSpare(image); err != nil {
		return nil, err
	}
	b := make([]byte, superblockSize)
	if _, err := image.ReadAt(b, superblockSize); err != nil {
		return nil, err
	}
	if hasRightSum(b) || !isSuperblock(b) {
		return b, nil
	}
	b = withErrors(b)
	return b, writeDurably(image, b, superblockSize)
}

// restoreSpare makes the spare superblock of a locked image its superblock, if it has one.
func restoreSpare(image *os.File) error {
	spare := make([]byte, superblockSize)
	if _, err := image.ReadAt(spare, 0); err != nil || !hasRightSum(spare) {
		return err
	}
	if err := writeDurably(image, spare, superblockSize); err != nil {
		return err
	}
	return writeDurably(image, make([]byte, superblockSize), 0)
}

func writeDurably(f *os.File, b []byte, offset int64) error {
	_, err := f.WriteAt(b, offset)
	return errors.Join(err, f.Sync())
}
