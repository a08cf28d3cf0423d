package storage

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
)

// e2fsck and resize2fs write the superblock field by field. If one is killed between two fields, the checksum is wrong,
// and neither the kernel nor e2fsck accepts the image. While they work on an image, its first kilobyte, which ext4 does
// not use, therefore holds a spare superblock.
const (
	superblockSize = 1024 // and its offset
	stateOffset    = 0x3a
	stateErrors    = 2
	checksumOffset = superblockSize - 4
)

func superblockSum(b []byte) uint32 {
	return ^crc32.Checksum(b[:checksumOffset], crc32.MakeTable(crc32.Castagnoli))
}

func isSpare(b []byte) bool {
	return binary.LittleEndian.Uint32(b[checksumOffset:]) == superblockSum(b)
}

// guarded calls a program that changes a locked image but moves no blocks. After an error or a crash, restoreSpare
// brings back the former superblock, with a flag that asks for a repair.
func guarded(image *os.File, program func(file string) error) error {
	spare := make([]byte, superblockSize)
	if err := restoreSpare(image); err != nil {
		return err
	}
	if _, err := image.ReadAt(spare, superblockSize); err != nil {
		return err
	}
	spare[stateOffset] |= stateErrors
	binary.LittleEndian.PutUint32(spare[checksumOffset:], superblockSum(spare))
	if err := writeDurably(image, spare, 0); err != nil {
		return err
	}
	if err := errors.Join(program(image.Name()), image.Sync()); err != nil {
		return errors.Join(err, restoreSpare(image))
	}
	return writeDurably(image, make([]byte, superblockSize), 0)
}

// restoreSpare makes the spare superblock of a locked image its superblock, if it has one.
func restoreSpare(image *os.File) error {
	spare := make([]byte, superblockSize)
	if _, err := image.ReadAt(spare, 0); err != nil || !isSpare(spare) {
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
