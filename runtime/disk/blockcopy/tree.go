package blockcopy

import (
	"archive/tar"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// entry describes one file or directory.
//
// A tree is sent as a sequence of entries: two bytes of length, the entry in JSON and, for a file, one pass. A length
// of zero ends the tree.
type entry struct {
	Path     string `json:"path"`
	Dir      bool   `json:"dir,omitempty"`
	Mode     int64  `json:"mode"`
	UID, GID uint32
	Size     int64     `json:"size,omitempty"`
	Modified time.Time `json:"modified,omitzero"`
	Base     base      `json:"base,omitzero"`
	Beside   int       `json:"beside,omitempty"` // it gets the storage pool of this image of the receiver, from 1
}

// base names the data of the receiver that the records of kindBase in a file's pass refer to.
type base struct {
	Disk int    `json:"disk,omitempty"` // one of its images, from 1
	Path string `json:"path,omitempty"` // or an earlier file of the tree

	known table // the sender's checksums of it
}

// IsZero reports whether b names nothing.
func (b base) IsZero() bool { return b.Disk == 0 && b.Path == "" }

const maxEntries = 10_000_000

// SendTree sends a directory of checkpoints and snapshots that nobody writes to. It keeps the owners, permissions and
// holes of directories and regular files, leaves out sockets, and refuses every other type of file.
//
// A disk image is sent as its difference from the next newer copy of the same disk. The newest one is compared with
// what the receiver has of the sender's disks, so call SendTree after a pass. It leaves out the subdirectories skip.
func (s *Sender) SendTree(ctx context.Context, w io.Writer, dir string, skip ...string) (err error) {
	if s.hasher == nil {
		var key [keySize]byte
		rand.Read(key[:])
		if s.hasher, err = newHasher(key); err != nil {
			return err
		}
	}
	top, err := fstree.Open(dir+"/", ".")
	if err != nil {
		return err
	}
	defer top.Close()
	skipped := func(path string) bool {
		return slices.ContainsFunc(skip,
			func(name string) bool { return strings.HasPrefix(path+"/", filepath.Join(dir, name)+"/") })
	}
	images := slices.DeleteFunc(ImagesBelow(dir), func(i Image) bool { return skipped(i.Path) })
	deferred := map[string]entry{}
	err = new(fstree.Reader).Read(ctx, top, func(e *fstree.Entry, h *tar.Header) error {
		path := filepath.Join(dir, e.Name)
		if skipped(path) {
			return nil
		}
		isDir := h.Typeflag == tar.TypeDir
		isImage := slices.ContainsFunc(images, func(i Image) bool { return i.Path == path })
		if !isDir && !isImage && h.Typeflag != tar.TypeReg {
			return fmt.Errorf("%s is neither a directory nor a regular file", path)
		}
		next := entry{
			Path: e.Name, Dir: isDir, Mode: h.Mode & 0o777, UID: e.Uid, GID: e.Gid, Size: h.Size, Modified: h.ModTime,
		}
		if isImage {
			deferred[path] = next
			return nil
		}
		if isDir {
			return writeEntry(w, next)
		}
		file, err := OpenFile(path)
		if err != nil {
			return err
		}
		return s.sendFile(ctx, w, next, file, table{})
	})
	if err != nil {
		return err
	}
	bases := map[Origin]base{}
	disks := map[Origin]int{}
	for i, d := range s.disks {
		origin := OriginOf(d)
		bases[origin] = base{Disk: i + 1, known: s.known[i]}
		disks[origin] = i
	}
	for _, image := range images {
		disk, err := s.openImage(image)
		if err != nil {
			return err
		}
		e := deferred[image.Path]
		if image.Link {
			e.Mode = 0o600
			e.Modified = image.Modified
		}
		origin := OriginOf(disk)
		sent := table{}
		e.Size = disk.Size()
		e.Beside = disks[origin] + 1 // the copy of a former disk goes with the first one
		e.Base = bases[origin]
		bases[origin] = base{Path: e.Path, known: sent}
		if err := s.sendFile(ctx, w, e, disk, sent); err != nil {
			return err
		}
	}
	_, err = w.Write([]byte{0, 0})
	return err
}

func (s *Sender) openImage(image Image) (runtime.DiskReader, error) {
	if !image.Link {
		return OpenFile(image.Path)
	}
	for _, d := range s.disks {
		if opener, ok := d.(runtime.IdleOpener); ok {
			return opener.ReadIdle(image.Path)
		}
	}
	return nil, fmt.Errorf("%s is neither a directory nor a regular file", image.Path)
}

func writeEntry(w io.Writer, e entry) error {
	b, err := json.Marshal(e)
	if err != nil {
		return err
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...))
	return err
}

// sendFile sends a file and closes it. It stores its checksums in sent.
func (s *Sender) sendFile(ctx context.Context, w io.Writer, e entry, disk runtime.DiskReader, sent table) error {
	if err := writeEntry(w, e); err != nil {
		return errors.Join(err, disk.Close())
	}
	one := NewSender(disk)
	one.known[0] = sent
	one.base = e.Base.known
	one.hasher = s.hasher
	_, err := one.Send(ctx, w, false)
	return errors.Join(err, one.Close())
}

// ReceiveTree writes the output of SendTree to a directory that has at most what was skipped, and returns when it is
// on disk. It writes nothing outside the directory. Equal parts of disk images share their blocks if the file system
// allows it, except with an image that is reserved. A disk image arrives in the storage pool of its disk.
func (r *Receiver) ReceiveTree(ctx context.Context, stream io.Reader, dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	out := fstree.Writer{Root: root, Mode: fstree.Overwrite}
	in := treeReceiver{Receiver: r, stream: stream, root: root, pooled: map[string]runtime.RawImage{}}
	defer in.close()
	buffer := make([]byte, 1<<16) // for the longest entry
	for range maxEntries {
		if err := readFull(stream, buffer[:2]); err != nil {
			return err
		}
		b := buffer[:binary.BigEndian.Uint16(buffer)]
		if len(b) == 0 {
			if err := out.Finish(); err != nil {
				return err
			}
			return atomicfile.SyncFS(dir)
		}
		var e entry
		if err := readFull(stream, b); err != nil {
			return err
		}
		if err := json.Unmarshal(b, &e); err != nil {
			return fmt.Errorf("failed to read an entry of the stream: %w", err)
		}
		h := &tar.Header{
			Name: e.Path, Typeflag: tar.TypeReg, Mode: e.Mode & 0o777, Uid: int(e.UID), Gid: int(e.GID),
			ModTime: e.Modified,
		}
		if e.Dir {
			h.Typeflag = tar.TypeDir
		}
		if create := r.creatorOf(e); create != nil {
			err = in.receivePooled(ctx, e, create)
		} else {
			err = out.Write(h, func(f *os.File) error { return in.receiveFile(ctx, e, runtime.RawImage{File: f}) })
		}
		if err != nil {
			return fmt.Errorf("%.200q: %w", e.Path, err)
		}
	}
	return fmt.Errorf("the stream has more than %d entries", maxEntries)
}

// creatorOf returns the function that creates the image of an entry in a storage pool, or nil for a regular file.
func (r *Receiver) creatorOf(e entry) func(string, int64) (runtime.RawImage, error) {
	if e.Beside < 1 || e.Beside > len(r.images) {
		return nil
	}
	return r.images[e.Beside-1].Beside
}

// treeReceiver receives the files of one tree.
type treeReceiver struct {
	*Receiver
	stream io.Reader
	root   *os.Root
	pooled map[string]runtime.RawImage // by path; they stay open as bases
}

func (r treeReceiver) close() {
	for _, image := range r.pooled {
		image.Close()
	}
}

// receivePooled creates an image in a storage pool, fills it, and writes it to disk.
func (r treeReceiver) receivePooled(
	ctx context.Context, e entry, create func(string, int64) (runtime.RawImage, error),
) error {
	if _, err := r.root.Lstat(e.Path); !errors.Is(err, fs.ErrNotExist) || !filepath.IsLocal(e.Path) {
		return errors.Join(errors.New("it is not a new name in the directory"), err)
	}
	path := filepath.Join(r.root.Name(), e.Path)
	image, err := create(path, e.Size)
	if err != nil {
		return err
	}
	r.pooled[e.Path] = image
	if err := r.receiveFile(ctx, e, image); err != nil {
		return err
	}
	modified := unix.NsecToTimespec(e.Modified.UnixNano()) // it orders the snapshots, and identifies cached ones
	for _, flags := range []int{unix.AT_SYMLINK_NOFOLLOW, 0} {
		if err := unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{modified, modified}, flags); err != nil {
			return os.NewSyscallError("utimensat", err)
		}
	}
	return image.Sync()
}

// receiveFile fills the empty file of an entry.
func (r treeReceiver) receiveFile(ctx context.Context, e entry, f runtime.RawImage) (err error) {
	one := NewReceiver([]int64{e.Size}, runtime.RawImage{File: f.File, NeedSpace: f.NeedSpace})
	switch {
	case r.pooled[e.Base.Path].File != nil:
		one.base = r.pooled[e.Base.Path]
	case e.Base.Path != "":
		if one.base.File, err = r.root.Open(e.Base.Path); err != nil {
			return err
		}
		defer one.base.Close()
	case e.Base.Disk > 0 && e.Base.Disk <= len(r.images):
		one.base = r.images[e.Base.Disk-1]
	}
	if one.base.File != nil { // without the flag, the data is copied
		if flags, _ := unix.IoctlGetUint32(int(one.base.Fd()), unix.FS_IOC_GETFLAGS); flags&NoCOW != 0 {
			_ = unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, NoCOW)
		}
	}
	if f.Size != e.Size {
		if err := f.Truncate(e.Size); err != nil {
			return err
		}
	}
	_, err = one.Receive(ctx, r.stream)
	return err
}

// takeFromBase gives the first image of r the data that its base has in the same place.
func (r *Receiver) takeFromBase(offset int64, buffer []byte) error {
	to := r.images[0]
	part := runtime.Extent{Start: offset, End: offset + int64(len(buffer))}
	if len(buffer) == 0 {
		return nil
	}
	if !r.base.Reserved && Share(r.base.File, to.File, part) == nil {
		return nil
	}
	if _, err := r.base.ReadAt(buffer, offset); err != nil {
		return fmt.Errorf("failed to read %s: %w", r.base.Name(), err)
	}
	end := 0
	for at := 0; at < len(buffer); at = end + alignment { // blocks of zeros stay holes
		for end = at; end < len(buffer) && !isZero(buffer[end:min(end+alignment, len(buffer))]); {
			end = min(end+alignment, len(buffer))
		}
		if err := r.Write(0, offset+int64(at), buffer[at:end]); err != nil {
			return err
		}
	}
	return nil
}

// CopyTree copies a directory as SendTree and ReceiveTree do. The destination must not exist.
func CopyTree(ctx context.Context, from, to string) error {
	if err := os.Mkdir(to, 0o700); err != nil {
		return err
	}
	return pipe(func(w io.Writer) error { return NewSender().SendTree(ctx, w, from) },
		func(r io.Reader) error { return NewReceiver(nil).ReceiveTree(ctx, r, to) })
}
