package blockcopy

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// entry describes one file or directory.
//
// A tree is sent as a sequence of entries: two bytes of length, the entry in JSON and, for a file, one pass. A length
// of zero ends the tree.
type entry struct {
	Path     string      `json:"path"`
	Dir      bool        `json:"dir,omitempty"`
	Mode     fs.FileMode `json:"mode"`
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
	err = fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.Type() == fs.ModeSocket {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		if !d.IsDir() && !d.Type().IsRegular() {
			return fmt.Errorf("%s is neither a directory nor a regular file", filepath.Join(dir, path))
		}
		st := info.Sys().(*syscall.Stat_t)
		b, err := json.Marshal(entry{path, d.IsDir(), info.Mode().Perm(), st.Uid, st.Gid, info.Size()})
		if err != nil {
			return err
		}
		if _, err := w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...)); err != nil || d.IsDir() {
			return err
		}
		disk, err := OpenFile(filepath.Join(dir, path))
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
	buffer := make([]byte, 1<<16) // for the longest entry
	for range maxEntries {
		if err := readFull(r, buffer[:2]); err != nil {
			return err
		}
		b := buffer[:binary.BigEndian.Uint16(buffer)]
		if len(b) == 0 {
			return syncFileSystem(dir)
		}
		var e entry
		if err := readFull(r, b); err != nil {
			return err
		}
		if err := json.Unmarshal(b, &e); err != nil {
			return fmt.Errorf("failed to read an entry of the stream: %w", err)
		}
		if !e.Dir {
			err = receiveFile(ctx, r, root, e)
		} else if e.Path != "." {
			err = root.Mkdir(e.Path, 0o700)
		}
		if err != nil {
			return err
		}
		if err := errors.Join(root.Lchown(e.Path, int(e.UID), int(e.GID)), root.Chmod(e.Path, e.Mode.Perm())); err != nil {
			return err
		}
	}
	return fmt.Errorf("the stream has more than %d entries", maxEntries)
}

func receiveFile(ctx context.Context, r io.Reader, root *os.Root, e entry) error {
	f, err := root.OpenFile(e.Path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	to := Receiver{images: []runtime.RawImage{{File: f}}, sizes: []int64{e.Size}}
	if err = f.Truncate(e.Size); err == nil {
		_, err = to.Receive(ctx, r)
	}
	return errors.Join(err, to.Close())
}

// CopyTree copies a directory as SendTree and ReceiveTree do. The destination must not exist.
func CopyTree(ctx context.Context, from, to string) error {
	if err := os.Mkdir(to, 0o700); err != nil {
		return err
	}
	return pipe(func(w io.Writer) error { return SendTree(ctx, w, from) }, func(r io.Reader) error { return ReceiveTree(ctx, r, to) })
}

// syncFileSystem is faster than a sync of each of the many small files in a checkpoint.
func syncFileSystem(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(os.NewSyscallError("syncfs", unix.Syncfs(int(d.Fd()))), d.Close())
}
