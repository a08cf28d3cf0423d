package blockcopy

import (
	"archive/tar"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/fstree"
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
	Size     int64 `json:"size,omitempty"`
}

const maxEntries = 10_000_000

// SendTree sends a directory of checkpoints and snapshots that nobody writes to. It keeps the owners, permissions and
// holes of directories and regular files, leaves out sockets, and refuses every other type of file.
func SendTree(ctx context.Context, w io.Writer, dir string) error {
	hasher, err := newHasher([keySize]byte{}) // the receiver has nothing, so checksums only identify zeros
	if err != nil {
		return err
	}
	top, err := fstree.Open(dir+"/", ".")
	if err != nil {
		return err
	}
	defer top.Close()
	err = new(fstree.Reader).Read(ctx, top, func(e *fstree.Entry, h *tar.Header) error {
		isDir := h.Typeflag == tar.TypeDir
		if !isDir && h.Typeflag != tar.TypeReg {
			return fmt.Errorf("%s is neither a directory nor a regular file", filepath.Join(dir, e.Name))
		}
		b, err := json.Marshal(entry{e.Name, isDir, h.Mode & 0o777, e.Uid, e.Gid, h.Size})
		if err != nil {
			return err
		}
		if _, err := w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...)); err != nil || isDir {
			return err
		}
		disk, err := OpenFile(filepath.Join(dir, e.Name))
		if err != nil {
			return err
		}
		s := Sender{disks: []runtime.Disk{disk}, known: []table{{}}, hasher: hasher}
		_, err = s.Send(ctx, w, false)
		return errors.Join(err, s.Close())
	})
	if err == nil {
		_, err = w.Write([]byte{0, 0})
	}
	return err
}

// ReceiveTree writes the output of SendTree to an empty directory, and returns when it is on disk. It writes nothing
// outside the directory.
func ReceiveTree(ctx context.Context, r io.Reader, dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	out := fstree.Writer{Root: root}
	buffer := make([]byte, 1<<16) // for the longest entry
	for range maxEntries {
		if err := readFull(r, buffer[:2]); err != nil {
			return err
		}
		b := buffer[:binary.BigEndian.Uint16(buffer)]
		if len(b) == 0 {
			return errors.Join(out.Finish(), atomicfile.SyncFS(dir))
		}
		var e entry
		if err := readFull(r, b); err != nil {
			return err
		}
		if err := json.Unmarshal(b, &e); err != nil {
			return fmt.Errorf("failed to read an entry of the stream: %w", err)
		}
		h := &tar.Header{Name: e.Path, Typeflag: tar.TypeReg, Mode: e.Mode & 0o777, Uid: int(e.UID), Gid: int(e.GID)}
		if e.Dir {
			h.Typeflag = tar.TypeDir
		}
		err := out.Write(h, func(f *os.File) error {
			if err := f.Truncate(e.Size); err != nil {
				return err
			}
			_, err := NewReceiver([]int64{e.Size}, runtime.RawImage{File: f}).Receive(ctx, r)
			return err
		})
		if err != nil {
			return fmt.Errorf("%.200q: %w", e.Path, err)
		}
	}
	return fmt.Errorf("the stream has more than %d entries", maxEntries)
}

// CopyTree copies a directory as SendTree and ReceiveTree do. The destination must not exist.
func CopyTree(ctx context.Context, from, to string) error {
	if err := os.Mkdir(to, 0o700); err != nil {
		return err
	}
	return pipe(func(w io.Writer) error { return SendTree(ctx, w, from) },
		func(r io.Reader) error { return ReceiveTree(ctx, r, to) })
}
