package procview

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

// server holds what all files share.
type server struct {
	// text generates a file for a process, and returns the CTID of that process, or 0 for one of the host.
	text    func(path string, pid int) (text string, container int)
	find    func(pid int) (container int, err error)
	budgets budgets
	texts   quota // bytes that are cached for partial reads
	handles quota // open files
}

// What the server keeps for one container.
const (
	maxCached  = 4 << 20
	maxHandles = 1 << 16
)

func newServer(source Source) *server {
	cpus := func(id int) int { return len(source.CPUStats(id).CPUTimes) }
	return &server{
		find:    source.Find,
		budgets: budgets{cpus: cpus, of: map[int]*account{}},
		texts:   quota{limit: maxCached, used: map[int]int{}},
		handles: quota{limit: maxHandles, used: map[int]int{}},
	}
}

// buildTree creates the directories and files.
func buildTree(ctx context.Context, root *fs.Inode, s *server) {
	for path := range files {
		in := root
		dir, name := filepath.Split(path)
		for part := range strings.SplitSeq(strings.Trim(dir, "/"), "/") {
			if in.GetChild(part) == nil {
				in.AddChild(part, in.NewPersistentInode(ctx, &fs.Inode{}, fs.StableAttr{Mode: unix.S_IFDIR}), false)
			}
			in = in.GetChild(part)
		}
		f := &file{server: s, path: path}
		in.AddChild(name, in.NewPersistentInode(ctx, f, fs.StableAttr{Mode: unix.S_IFREG}), false)
	}
}

// fileSize is the reported size of every file. It must be constant, or CRIU cannot restore a process that has the file
// open. It must not be zero, or sendfile sends nothing. It must be large, because some programs read no further and
// each CPU takes 1.5 KiB of /proc/cpuinfo. The text is repeated in the last tailSize bytes for programs such as tail.
const (
	fileSize = 1 << 20
	tailSize = 8 << 10
)

// file is a file that all containers share.
type file struct {
	fs.Inode
	*server
	path string
}

func (f *file) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode = 0o444
	out.Size = fileSize
	out.Nlink = 1 // with no links it would count as deleted
	return 0
}

func (f *file) Open(ctx context.Context, _ uint32) (fs.FileHandle, uint32, syscall.Errno) {
	o := &handle{file: f}
	f.budgets.spend(func() int {
		if caller, known := fuse.FromContext(ctx); known {
			o.opener, _ = f.find(int(caller.Pid)) // 0 for a process of the host
		}
		return o.opener
	})
	if !f.handles.change(o.opener, 1) {
		return nil, 0, unix.ENFILE
	}
	o.container = o.opener
	return o, fuse.FOPEN_DIRECT_IO | fuse.FOPEN_NOFLUSH, 0
}

// handle is an open file. Its text is regenerated on each read at offset 0.
type handle struct {
	*file
	opener int // whose quota has the handle

	mu        sync.Mutex
	cached    string // empty: not cached
	container int    // whose quota has the cached text
}

func (o *handle) Read(ctx context.Context, dest []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	var length int
	o.budgets.spend(func() int {
		text, container := o.textFor(ctx, off)
		length = copy(dest, textAt(text, off, len(dest)))
		return container
	})
	return fuse.ReadResultData(dest[:length]), 0
}

// textFor returns the whole text for a read at an offset, and the container that it was generated for.
func (o *handle) textFor(ctx context.Context, off int64) (text string, container int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	text = o.cached
	needsText := off == 0 || text == ""
	if caller, known := fuse.FromContext(ctx); known && needsText {
		o.cache("")
		text, o.container = o.text(o.path, int(caller.Pid))
		o.cache(text)
	}
	return text, o.container
}

// textAt returns the part of text at an offset. The end of the text also appears tailSize bytes before the end of the
// file, which a sequential reader never reaches.
func textAt(text string, off int64, length int) string {
	if off >= fileSize-tailSize && int64(len(text)) < off {
		off += max(int64(len(text))-tailSize, 0) - (fileSize - tailSize)
	}
	rest := text[min(off, int64(len(text))):]
	return rest[:min(length, len(rest))]
}

func (o *handle) Release(context.Context) syscall.Errno {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.cache("")
	o.handles.change(o.opener, -1)
	return 0
}

func (o *handle) cache(text string) {
	if !o.texts.change(o.container, len(text)-len(o.cached)) {
		o.texts.change(o.container, -len(o.cached))
		text = ""
	}
	o.cached = text
}

// quota limits an amount for each container.
type quota struct {
	limit int

	mu   sync.Mutex
	used map[int]int // by CTID
}

// change adjusts the amount of a container and reports whether the quota allows it.
func (k *quota) change(container, by int) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.used[container] + by
	switch {
	case by > 0 && now > k.limit:
		return false
	case now == 0:
		delete(k.used, container)
	default:
		k.used[container] = now
	}
	return true
}
