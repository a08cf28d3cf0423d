// Package reserve holds some space of a file system for the writes that must succeed when it is full, because they
// lead to free space. It holds inodes too. The space lies in several files: at a ZFS quota, ftruncate(2) fails with
// EDQUOT although it shortens the file (seen with OpenZFS 2.3.9).
//
// The one rule for callers: call Grow and GrowInodes from time to time, because nothing else replaces what was spent.
package reserve

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Dir is the directory of a reserve. The zero value has no space.
type Dir string

// OfContainers returns the reserve for the file system of the directory that holds the containers of a host.
func OfContainers(dir string) Dir { return Dir(filepath.Join(dir, ".reserve")) }

// layout is how a reserve is divided.
type layout struct {
	parts    int
	partSize int64
	// freeing is how long the file system may take to free the blocks of a deleted file.
	freeing time.Duration
}

var (
	usual = layout{parts: 8, partSize: 1 << 20}
	// A dataset may exceed its quota by many MiB, and ZFS frees blocks with its next transaction group.
	forZFS = layout{parts: 16, partSize: 4 << 20, freeing: 6 * time.Second}
)

// fileSystem returns the layout for the file system of the reserve, and its available bytes.
func (d Dir) fileSystem() (_ layout, available int64) {
	const zfsMagic = 0x2fc12fc1
	var st unix.Statfs_t
	if d == "" || unix.Statfs(filepath.Dir(string(d)), &st) != nil {
		return layout{}, 0
	}
	available = int64(st.Bavail) * int64(st.Bsize)
	if st.Type == zfsMagic {
		return forZFS, available
	}
	return usual, available
}

// IsOnZFS reports whether the reserve lies on ZFS, which cannot preallocate space for a file.
func (d Dir) IsOnZFS() bool {
	l, _ := d.fileSystem()
	return l == forZFS
}

func (d Dir) part(i int) string { return filepath.Join(string(d), strconv.Itoa(i)) }

// Grow adds one missing part, and reports whether it did. It adds none if space is short or the parent of the directory
// does not exist.
func (d Dir) Grow() bool {
	l, available := d.fileSystem()
	if available <= 2*int64(l.parts)*l.partSize {
		return false
	}
	for i := range l.parts {
		if st, err := os.Stat(d.part(i)); err != nil || st.Size() != l.partSize {
			_ = os.Mkdir(string(d), 0o700) // it usually exists
			return l.write(d.part(i)) == nil
		}
	}
	return false
}

// write creates a file of one part.
func (l layout) write(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	err = errors.ErrUnsupported
	if l != forZFS {
		err = allocate(f, l.partSize)
	}
	if errors.Is(err, errors.ErrUnsupported) {
		contents := make([]byte, l.partSize)
		rand.Read(contents) // other bytes would be compressed
		_, err = f.Write(contents)
	}
	return errors.Join(err, f.Close())
}

// Spend calls write. While that finds the disk full, it deletes a part and calls write again. It returns the last error
// of write.
func (d Dir) Spend(write func() error) error {
	err := write()
	if IsFull(err) && d.FreeInodes() {
		err = write()
	}
	if !IsFull(err) {
		return err
	}
	l, _ := d.fileSystem()
	for i := 0; i < l.parts && IsFull(err); i++ {
		if os.Remove(d.part(i)) != nil {
			continue
		}
		end := time.Now().Add(l.freeing)
		for err = write(); IsFull(err) && time.Now().Before(end); err = write() {
			time.Sleep(100 * time.Millisecond)
		}
	}
	return err
}

// FreeIfFull frees about one part if the disk is full. It prepares a step that writes several small files and cannot be
// repeated. That step reports the error if the space is not enough.
func (d Dir) FreeIfFull() {
	d.FreeInodes()
	l, available := d.fileSystem()
	if l.parts == 0 || available > l.partSize {
		return
	}
	trial := filepath.Join(string(d), "trial")
	_ = d.Spend(func() error { // root may have more space than is available, so only a write can tell
		defer os.Remove(trial)
		return l.write(trial)
	})
}

// IsFull reports whether a write has failed for lack of disk space or at a quota. It also checks the end of the text,
// because bbolt keeps only the text of an error in the growth of its file.
func IsFull(err error) bool {
	endsIn := func(errno unix.Errno) bool {
		return errors.Is(err, errno) || strings.HasSuffix(err.Error(), errno.Error())
	}
	return err != nil && slices.ContainsFunc([]unix.Errno{unix.ENOSPC, unix.EDQUOT}, endsIn)
}
