package filediff

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
)

// maxDirPath is the length up to which the path of every entry of a directory fits into PATH_MAX.
const maxDirPath = unix.PathMax - unix.NAME_MAX - 3

// entryBytes is the memory for a change, without its path.
const entryBytes = 150

var errListFull = errors.New("the list is full")

// comparison compares two trees that do not change meanwhile. It follows no symbolic link, and opens no special file.
type comparison struct {
	// sameTemplate says that an inode with the same number and ctime in both trees is unchanged. A container cannot
	// choose a ctime, but the files of two templates may have equal ones.
	sameTemplate bool
	capacity     int // bytes that the list may still take

	result  api.Changes
	buffers [2][64 << 10]byte
}

// run lists the changes between two directories, at and below the relative path top. When it reaches a bound, including
// the deadline of ctx, it returns the changes so far.
func (c *comparison) run(ctx context.Context, before, after, top string) (api.Changes, error) {
	c.result.Files = []api.FileChange{}
	found, err := c.walk(ctx, after, before, top, func(now, old *fstree.Entry) error {
		if old == nil {
			return c.add(now, "added", nil)
		}
		differs, err := c.differences(ctx, old, now)
		if err != nil || differs == nil {
			return err
		}
		return c.add(now, "changed", differs)
	})
	existed := false
	if err == nil {
		existed, err = c.walk(ctx, before, after, top, func(old, now *fstree.Entry) error {
			if now != nil {
				return nil
			}
			return c.add(old, "deleted", nil)
		})
	}
	switch {
	case errors.Is(err, errListFull):
		c.result.Incomplete = fmt.Sprintf("it is full at %d changes; name a path", len(c.result.Files))
	case errors.Is(err, context.DeadlineExceeded):
		c.result.Incomplete = "the comparison took too long; name a path"
	case err != nil:
		return api.Changes{}, err
	case !found && !existed:
		return api.Changes{}, api.Errorf(api.CodeNotFound, "use a path that passes no symbolic link",
			"%s exists neither before nor after the changes", escape(top))
	}
	slices.SortFunc(c.result.Files, func(a, b api.FileChange) int { return strings.Compare(a.Path, b.Path) })
	return c.result, nil
}

// walk visits the files of a tree, each with the file of the same path in the other tree, or nil.
func (c *comparison) walk(
	ctx context.Context, tree, other, top string, visit func(e, counterpart *fstree.Entry) error,
) (found bool, err error) {
	treeDir, err := os.Open(tree)
	if err != nil {
		return false, err
	}
	defer treeDir.Close()
	otherDir, err := os.Open(other)
	if err != nil {
		return false, err
	}
	defer otherDir.Close()
	start, err := lookUp(treeDir, top)
	if start == nil {
		return false, err
	}
	defer start.Close()
	return true, new(fstree.Reader).Walk(ctx, start, func(e *fstree.Entry) error {
		counterpart, err := lookUp(otherDir, e.Name)
		if err != nil {
			return err
		}
		if counterpart != nil {
			defer counterpart.Close()
		}
		if err := visit(e, counterpart); err != nil {
			return err
		}
		if e.Type() == tar.TypeDir && len(e.Name) > maxDirPath {
			c.result.Incomplete = fmt.Sprintf("a directory below %.100s... is too deep to be listed", escape(e.Name))
			return fstree.ErrSkipContents
		}
		return nil
	})
}

// lookUp returns nil if the path leads to no file, or only through a symbolic link.
func lookUp(tree *os.File, name string) (*fstree.Entry, error) {
	e, err := fstree.Confined{Dir: tree, Resolve: fstree.NoLinks}.Lookup(name)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return nil, nil
	}
	return e, err
}

func (c *comparison) add(e *fstree.Entry, change string, differs []string) error {
	file := api.FileChange{
		Path: escape(e.Name), Change: change, Differs: differs,
		Mode: modeText(e.Mode), UID: int(e.Uid), GID: int(e.Gid),
	}
	if e.Type() == tar.TypeReg {
		file.Size = e.Size
	}
	c.capacity -= entryBytes + len(file.Path)
	if c.capacity < 0 {
		return errListFull
	}
	c.result.Files = append(c.result.Files, file)
	return nil
}

// differences names what differs between two files. The time of a directory is ignored, because its entries are listed.
func (c *comparison) differences(ctx context.Context, old, now *fstree.Entry) (differs []string, err error) {
	if old.Type() != now.Type() {
		return []string{"type"}, nil
	}
	sameInode := uint32(old.Ino) == uint32(now.Ino) // an overlay puts the layer into the high bits
	if c.sameTemplate && sameInode && old.Ctim == now.Ctim && now.Type() != tar.TypeDir {
		return nil, nil
	}
	sameContent, err := c.sameContent(ctx, old, now)
	if err != nil {
		return nil, err
	}
	note := func(what string, same bool) {
		if !same {
			differs = append(differs, what)
		}
	}
	note("content", sameContent)
	note("mode", old.Mode == now.Mode)
	note("owner", old.Uid == now.Uid && old.Gid == now.Gid)
	note("attributes", sameAttributes(old, now))
	note("time", old.Mtim == now.Mtim || now.Type() == tar.TypeDir)
	return differs, nil
}

// sameAttributes counts attributes that are too large to read as changed, so that they cannot end the comparison.
func sameAttributes(old, now *fstree.Entry) bool {
	before, oldErr := old.Xattrs(fstree.Copyable)
	after, err := now.Xattrs(fstree.Copyable)
	return oldErr == nil && err == nil && maps.Equal(before, after)
}

func (c *comparison) sameContent(ctx context.Context, old, now *fstree.Entry) (bool, error) {
	switch now.Type() {
	case tar.TypeReg:
		if old.Size != now.Size {
			return false, nil
		}
		return c.sameData(ctx, old, now)
	case tar.TypeSymlink:
		before, oldErr := old.Header(nil)
		after, err := now.Header(nil)
		return before.Linkname == after.Linkname, errors.Join(oldErr, err)
	}
	return old.Rdev == now.Rdev, nil
}

// sameData compares two regular files of one size. It skips the holes that both have, which may be terabytes.
func (c *comparison) sameData(ctx context.Context, old, now *fstree.Entry) (bool, error) {
	var files [2]*os.File
	for i, e := range []*fstree.Entry{old, now} {
		f, err := e.Open(os.O_RDONLY)
		if err != nil {
			return false, err
		}
		defer f.Close()
		files[i] = f
	}
	for offset := int64(0); ctx.Err() == nil; offset += int64(len(c.buffers[0])) {
		offset = min(nextData(files[0], offset, now.Size), nextData(files[1], offset, now.Size))
		if offset >= now.Size {
			return true, nil
		}
		var data [2][]byte
		for i, f := range files {
			n, err := f.ReadAt(c.buffers[i][:], offset)
			if err != nil && err != io.EOF {
				return false, err
			}
			data[i] = c.buffers[i][:n]
		}
		if !bytes.Equal(data[0], data[1]) {
			return false, nil
		}
	}
	return false, ctx.Err()
}

// nextData returns the first offset from a given one that may have data, or size.
func nextData(f *os.File, offset, size int64) int64 {
	next, err := f.Seek(offset, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		return size
	}
	return max(next, offset) // next is 0 after another error
}

// escape returns the absolute form of a relative path as api.FileChange has it. No two paths look the same in it.
func escape(name string) string {
	if name == "." {
		return "/"
	}
	text := []byte{'/'}
	for _, b := range []byte(name) {
		if b <= ' ' || b > '~' || b == '\\' {
			text = fmt.Appendf(text, `\x%02x`, b)
		} else {
			text = append(text, b)
		}
	}
	return string(text)
}

// modeText formats a mode as ls does.
func modeText(mode uint32) string {
	text := []byte("?rwxrwxrwx")
	text[0] = "?pc?d?b?-?l?s???"[mode&unix.S_IFMT>>12]
	for i := range 9 {
		if mode&(0o400>>i) == 0 {
			text[1+i] = '-'
		}
	}
	for i, letter := range []byte("sst") { // setuid, setgid and sticky
		if mode&(unix.S_ISUID>>i) == 0 {
			continue
		}
		if text[3+3*i] == '-' {
			letter -= 'a' - 'A'
		}
		text[3+3*i] = letter
	}
	return string(text)
}
