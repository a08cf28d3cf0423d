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
	"os"
	"path/filepath"
	"slices"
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
// what the receiver has of the sender's disks, so call SendTree after a pass.
func (s *Sender) SendTree(ctx context.Context, w io.Writer, dir string) (err error) {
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
	images := ImagesBelow(dir)
	deferred := map[string]entry{}
	err = new(fstree.Reader).Read(ctx, top, func(e *fstree.Entry, h *tar.Header) error {
		path := filepath.Join(dir, e.Name)
		isDir := h.Typeflag == tar.TypeDir
		if !isDir && h.Typeflag != tar.TypeReg {
			return fmt.Errorf("%s is neither a directory nor a regular file", path)
		}
		next := entry{
			Path: e.Name, Dir: isDir, Mode: h.Mode & 0o777, UID: e.Uid, GID: e.Gid, Size: h.Size, Modified: h.ModTime,
		}
		if slices.ContainsFunc(images, func(i Image) bool { return i.Path == path }) {
			deferred[path] = next
			return nil
		}
		return s.sendEntry(ctx, w, dir, next, table{})
	})
	if err != nil {
		return err
	}
	bases := map[Origin]base{}
	for i, d := range s.disks {
		bases[OriginOf(d)] = base{Disk: i + 1, known: s.known[i]}
	}
	for _, image := range images {
		e := deferred[image.Path]
		sent := table{}
		e.Base = bases[image.Origin]
		bases[image.Origin] = base{Path: e.Path, known: sent}
		if err := s.sendEntry(ctx, w, dir, e, sent); err != nil {
			return err
		}
	}
	_, err = w.Write([]byte{0, 0})
	return err
}

// sendEntry sends a directory or a file. It stores the checksums of a file in sent.
func (s *Sender) sendEntry(ctx context.Context, w io.Writer, dir string, e entry, sent table) error {
	b, err := json.Marshal(e)
	if err != nil {
		return err
	}
	if _, err := w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...)); err != nil || e.Dir {
		return err
	}
	disk, err := OpenFile(filepath.Join(dir, e.Path))
	if err != nil {
		return err
	}
	one := Sender{disks: []runtime.DiskReader{disk}, known: []table{sent}, base: e.Base.known, hasher: s.hasher}
	_, err = one.Send(ctx, w, false)
	return errors.Join(err, one.Close())
}

// ReceiveTree writes the output of SendTree to an empty directory, and returns when it is on disk. It writes nothing
// outside the directory. Equal parts of disk images share their blocks if the file system allows it, except with an
// image that is reserved.
func (r *Receiver) ReceiveTree(ctx context.Context, in io.Reader, dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	out := fstree.Writer{Root: root}
	buffer := make([]byte, 1<<16) // for the longest entry
	for range maxEntries {
		if err := readFull(in, buffer[:2]); err != nil {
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
		if err := readFull(in, b); err != nil {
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
		if err := out.Write(h, func(f *os.File) error { return r.receiveFile(ctx, in, root, e, f) }); err != nil {
			return fmt.Errorf("%.200q: %w", e.Path, err)
		}
	}
	return fmt.Errorf("the stream has more than %d entries", maxEntries)
}

// receiveFile fills the empty file of an entry.
func (r *Receiver) receiveFile(ctx context.Context, in io.Reader, root *os.Root, e entry, f *os.File) (err error) {
	one := NewReceiver([]int64{e.Size}, runtime.RawImage{File: f})
	switch {
	case e.Base.Path != "":
		if one.base.File, err = root.Open(e.Base.Path); err != nil {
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
	if err := f.Truncate(e.Size); err != nil {
		return err
	}
	_, err = one.Receive(ctx, in)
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
		if err := r.write(0, offset+int64(at), buffer[at:end]); err != nil {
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
