package raftstore

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// ballast is a directory whose files hold space for the log on ZFS, which cannot preallocate any. They are separate,
// because at a quota ftruncate(2) fails with EDQUOT, although it shortens the file (seen with OpenZFS 2.3.9).
type ballast string

func ballastIn(dir string) ballast { return ballast(filepath.Join(dir, "reserve")) }

const (
	zfsMagic = 0x2fc12fc1
	// ballastPart is smaller than minReserve, so the disk still counts as full after one is deleted.
	ballastPart = minReserve / 2
	// ballastParts also covers the amount by which a dataset exceeds its quota.
	ballastParts = 16
)

func (b ballast) part(i int) string { return filepath.Join(string(b), strconv.Itoa(i)) }

// keep adds a missing part on ZFS, unless space is short.
func (b ballast) keep() {
	var st unix.Statfs_t
	err := unix.Statfs(filepath.Dir(string(b)), &st)
	if err == nil && st.Type == zfsMagic && int64(st.Bavail)*st.Bsize > 2*ballastParts*ballastPart {
		b.grow()
	}
}

// grow writes random bytes, because others would be compressed. The next call continues after an error.
func (b ballast) grow() {
	for i := range ballastParts {
		if st, err := os.Stat(b.part(i)); err == nil && st.Size() == ballastPart {
			continue
		}
		contents := make([]byte, ballastPart)
		rand.Read(contents)
		_ = os.Mkdir(string(b), 0o700)
		_ = os.WriteFile(b.part(i), contents, 0o600)
		return
	}
}

// spend repeats a write that finds the disk full, and deletes parts until it succeeds.
func (b ballast) spend(write func() error) error {
	const freeing = 6 * time.Second // ZFS frees blocks with its next transaction group
	err := write()
	for i := 0; i < ballastParts && isDiskFull(err); i++ {
		if os.Remove(b.part(i)) != nil {
			continue
		}
		for end := time.Now().Add(freeing); isDiskFull(err) && time.Now().Before(end); err = write() {
			time.Sleep(100 * time.Millisecond)
		}
	}
	return err
}
