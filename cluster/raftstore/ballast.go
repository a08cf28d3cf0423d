package raftstore

import (
	"crypto/rand"
	"io"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// ballast is the path of a file that holds space for the log on ZFS, which cannot preallocate any.
type ballast string

func ballastIn(dir string) ballast { return ballast(filepath.Join(dir, "reserve")) }

const zfsMagic = 0x2fc12fc1

// keep completes the file on ZFS, unless that would use up the free space.
func (b ballast) keep() {
	var st unix.Statfs_t
	err := unix.Statfs(filepath.Dir(string(b)), &st)
	if err == nil && st.Type == zfsMagic && int64(st.Bavail)*st.Bsize > 2*reserve {
		b.fill()
	}
}

// fill writes random bytes, because others would be compressed. The next call continues after an error.
func (b ballast) fill() {
	f, err := os.OpenFile(string(b), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return
	}
	defer f.Close()
	if st, err := f.Stat(); err == nil && st.Size() < reserve {
		_, _ = io.CopyN(f, rand.Reader, reserve-st.Size())
	}
}

// spend repeats a write that finds the disk full, after it has freed a part of the file. The parts are smaller than
// minReserve, so the disk still counts as full.
func (b ballast) spend(write func() error) error {
	const part = 2 << 20
	const freeing = 6 * time.Second // ZFS frees blocks with its next transaction group
	err := write()
	for isDiskFull(err) {
		st, missing := os.Stat(string(b))
		if missing != nil || st.Size() == 0 || os.Truncate(string(b), max(st.Size()-part, 0)) != nil {
			break
		}
		for end := time.Now().Add(freeing); isDiskFull(err) && time.Now().Before(end); err = write() {
			time.Sleep(100 * time.Millisecond)
		}
	}
	return err
}
