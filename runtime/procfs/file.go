package procfs

import (
	"context"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// plant makes the folders and files.
func plant(ctx context.Context, root *fs.Inode, kept *kept, text func(path string, pid int) string) {
	for path := range files {
		in := root
		dir, name := filepath.Split(path)
		for part := range strings.SplitSeq(strings.Trim(dir, "/"), "/") {
			if in.GetChild(part) == nil {
				in.AddChild(part, in.NewPersistentInode(ctx, &fs.Inode{}, fs.StableAttr{Mode: unix.S_IFDIR}), false)
			}
			in = in.GetChild(part)
		}
		f := &file{kept: kept, text: func(pid int) string { return text(path, pid) }}
		in.AddChild(name, in.NewPersistentInode(ctx, f, fs.StableAttr{Mode: unix.S_IFREG}), false)
	}
}

// size is that of every file. It must not change, or CRIU restores nobody who has one open; nobody sends an empty one; and some
// programs read no further: each CPU takes 1.5 KiB of /proc/cpuinfo. Who begins at the end, as `tail` does, finds the text there as well.
const (
	size = 1 << 20
	end  = 8 << 10
)

// file is one for all containers.
type file struct {
	fs.Inode
	kept *kept
	text func(pid int) string
}

func (f *file) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size, out.Nlink = 0o444, size, 1 // without a link it would have been deleted
	return 0
}

func (f *file) Open(ctx context.Context, _ uint32) (fs.FileHandle, uint32, syscall.Errno) {
	o := &opened{file: f}
	if caller, known := fuse.FromContext(ctx); known {
		o.container, _ = f.kept.owner(int(caller.Pid)) // 0: the host's
	}
	return o, fuse.FOPEN_DIRECT_IO, 0
}

// opened is a file that somebody reads. It is written anew whenever it is read from its beginning.
type opened struct {
	*file
	container int

	mu  sync.Mutex
	now string // empty: it is not kept
}

func (o *opened) Read(ctx context.Context, dest []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	o.mu.Lock()
	defer o.mu.Unlock()
	text := o.now
	if caller, known := fuse.FromContext(ctx); known && (off == 0 || text == "") {
		text = o.text(int(caller.Pid))
		o.keep(text)
	}
	return fuse.ReadResultData([]byte(part(text, off, len(dest)))), 0
}

// part is what is read of a text. Its last part stands where the end of the file begins too, which nobody reaches who stops where
// the text ends.
func part(text string, off int64, length int) string {
	if off >= size-end && int64(len(text)) < off {
		off += max(int64(len(text))-end, 0) - (size - end)
	}
	rest := text[min(off, int64(len(text))):]
	return rest[:min(length, len(rest))]
}

func (o *opened) Release(context.Context) syscall.Errno {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.keep("")
	return 0
}

func (o *opened) keep(text string) {
	if !o.kept.change(o.container, len(text)-len(o.now)) {
		o.kept.change(o.container, -len(o.now))
		text = ""
	}
	o.now = text
}

// kept counts the texts that are kept for those who read them in parts. A container can open any number of files.
type kept struct {
	owner func(pid int) (container int, err error)

	mu    sync.Mutex
	bytes map[int]int // by CTID
}

const maxKept = 4 << 20

// change says whether a container may have so many bytes more.
func (k *kept) change(container, by int) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.bytes[container] + by
	switch {
	case by > 0 && now > maxKept:
		return false
	case now == 0:
		delete(k.bytes, container)
	default:
		k.bytes[container] = now
	}
	return true
}
