package diskview

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/rootfs"
	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mounttest"
)

func TestMain(m *testing.M) { os.Exit(mounttest.Run(m.Run)) }

var must = testenv.Must

// container has real disks. Its writers hold running, which a freeze takes from them.
type container struct {
	t             *testing.T
	capturer      *Capturer
	request       Request
	upper, volume string // live directories
	running       sync.Mutex
	beforeFreeze  func()
	neverFreezes  bool
	needsFlush    bool // a view that a slow disk kept from being flushed is taken again
}

func (c *container) WhileFrozen(ctx context.Context, _ int, do func() error) error {
	if c.neverFreezes {
		<-ctx.Done()
		return ctx.Err()
	}
	c.running.Lock()
	defer c.running.Unlock()
	if c.beforeFreeze != nil {
		c.beforeFreeze()
	}
	return do()
}

func newContainer(t *testing.T) *container { return newContainerIn(t, t.TempDir()) }

func newContainerIn(t *testing.T, data string) *container {
	testenv.NeedRoot(t)
	images := storage.Images{Thin: true}
	roots, err := rootfs.New(rootfs.Config{Dir: filepath.Join(data, "containers"), Storage: images})
	must(t, err)
	layers := rootfs.NewLayers(roots, nil)
	spec := runtime.Spec{ID: 101, Mounts: []runtime.DirMount{{Source: "data.1", Path: "/srv", Size: 128 << 20}}}
	spec.Limits.Disk.Bytes = 128 << 20
	c := &container{
		t: t, request: Request{Spec: spec, Volumes: []string{"data.1"}, Dir: filepath.Join(data, "view")},
	}
	c.capturer = &Capturer{Disks: layers, Images: images, Freezer: c}
	disks, err := layers.ReadDisks(spec, c.request.Volumes, true)
	must(t, err)
	var dirs []string
	for i, image := range layers.ImagePaths(spec.ID, c.request.Volumes) {
		dir := t.TempDir()
		must(t, errors.Join(disks[i].Close(), images.Mount(image, dir, 0, runtime.Space{})))
		t.Cleanup(func() { must(t, images.Unmount(dir)) })
		dirs = append(dirs, dir)
	}
	c.upper, c.volume = filepath.Join(dirs[0], upperDir), dirs[1]
	must(t, os.MkdirAll(c.upper, 0o755))
	return c
}

func (c *container) take(r Request) *View {
	c.t.Helper()
	for tries := 1; ; tries++ {
		view, err := c.capturer.Take(c.t.Context(), r)
		if must(c.t, err); view.Flushed || !c.needsFlush || tries == 20 {
			return view
		}
		must(c.t, view.Close())
	}
}

// backup is what a program has read from a view.
type backup struct {
	View
	contents map[string][]byte
	files    Files
	read     []string
}

// backUp takes a view and reads it as an incremental backup program does.
func (c *container) backUp(parent backup) backup {
	t, r := c.t, c.request
	t.Helper()
	r.Known = parent.files
	view := c.take(r)
	defer func() {
		must(t, view.Close())
		if _, err := os.Stat(r.Dir); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the view's directory remains: %v", err)
		}
	}()
	if err := os.WriteFile(filepath.Join(r.Dir, LayerDir, "x"), nil, 0o600); !errors.Is(err, unix.EROFS) {
		t.Errorf("a write to the view returned %v", err)
	}
	b := backup{View: *view, contents: map[string][]byte{}, files: Files{}}
	must(t, fs.WalkDir(os.DirFS(r.Dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() || strings.HasPrefix(name, imagesDir) {
			return err
		}
		var st unix.Stat_t
		must(t, unix.Lstat(filepath.Join(r.Dir, name), &st))
		b.files.Add(File{name, st.Ino, st.Size, time.Unix(st.Mtim.Unix()), time.Unix(st.Ctim.Unix())})
		if b.contents[name] = parent.contents[name]; !parent.files.has(name, &st) {
			b.read = append(b.read, name)
			b.contents[name], err = os.ReadFile(filepath.Join(r.Dir, name))
		}
		return err
	}))
	return b
}

// settle repeats a backup of an idle container until it reads nothing: recent files are read twice.
func (c *container) settle() (b backup) {
	for deadline := time.Now().Add(2 * writeMargin); time.Now().Before(deadline); {
		if b = c.backUp(b); len(b.read) == 0 {
			return b
		}
	}
	c.t.Fatalf("an idle container's files are read again and again: %v", b.read)
	return b
}

// check compares a backup with the live files.
func (c *container) check(b backup) {
	c.t.Helper()
	count := 0
	for prefix, dir := range map[string]string{"layer/": filepath.Dir(c.upper), "volumes/data.1/": c.volume} {
		must(c.t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
			if err != nil || !e.Type().IsRegular() {
				return err
			}
			live, err := os.ReadFile(filepath.Join(dir, name))
			if count++; !bytes.Equal(live, b.contents[prefix+name]) {
				c.t.Errorf("%s differs in the backup", prefix+name)
			}
			return err
		}))
	}
	if count != len(b.contents) {
		c.t.Errorf("the backup has %d files, not %d", len(b.contents), count)
	}
}

func (c *container) fill(dir string, names ...string) {
	for _, name := range names {
		data := make([]byte, 4<<20)
		rand.Read(data)
		must(c.t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		must(c.t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
}

func overwrite(name, text string) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

func TestKnownFilesAreNotCopied(t *testing.T) {
	c := newContainer(t)
	c.needsFlush = true
	c.fill(c.upper, "a", "d/e")
	c.fill(filepath.Dir(c.upper), "nested/docker/b", "nested/docker/c")
	c.fill(c.volume, "f", "g", "h")
	first := c.settle()
	must(t, overwrite(filepath.Join(c.volume, "f"), "changed"))
	second := c.backUp(first)
	c.check(second)
	if len(second.read) != 1 || second.Copied > 8<<20 {
		t.Errorf("one of seven files of 4 MiB changed, but %d bytes were copied and %v read", second.Copied,
			second.read)
	}
}

func TestMissingContentsCannotBeRead(t *testing.T) {
	c := newContainer(t)
	c.needsFlush = true
	c.fill(c.volume, "file")
	c.request.Known = c.settle().files
	view := c.take(c.request)
	defer view.Close()
	if _, err := os.ReadFile(filepath.Join(c.request.Dir, "volumes/data.1/file")); !errors.Is(err, unix.EPERM) ||
		!view.Refused() {
		t.Errorf("the read returned %v", err)
	}
}

func TestKnownFilesChangeDuringTheCopy(t *testing.T) {
	c := newContainer(t)
	at := func(name string) string { return filepath.Join(c.upper, name) }
	c.fill(c.upper, "written", "mode", "dir/file", "deleted", "again0", "again1", "again2")
	changes := []func() error{
		func() error { return overwrite(at("written"), "changed") },
		func() error { return os.Chmod(at("mode"), 0o644) },
		func() error { return os.Rename(at("dir"), at("renamed")) }, // the file keeps its ctime
		func() error { defer c.fill(c.upper, "new"); return os.Remove(at("deleted")) },
	}
	must(t, os.Link(at("dir/file"), at("link")))
	known := c.settle()
	for _, change := range changes {
		c.beforeFreeze = sync.OnceFunc(func() { must(t, errors.Join(change(), syncfs(c.upper))) })
		c.check(c.backUp(known))
	}
	n := 0
	c.beforeFreeze = func() { // defeats every attempt that leaves something out
		must(t, errors.Join(overwrite(at(fmt.Sprint("again", n%3)), "changed"), syncfs(c.upper)))
		n++
	}
	c.check(c.backUp(known))
}

func syncfs(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Syncfs(int(f.Fd()))
}

// A file that changed just before the instant may change again with the same ctime.
func TestRecentFilesAreReadAgain(t *testing.T) {
	c := newContainer(t)
	c.fill(c.upper, "file")
	dir := filepath.Dir(c.upper)
	var before, after unix.Stat_t
	must(t, unix.Stat(filepath.Join(c.upper, "file"), &before))
	d := &disk{top: upperDir}
	for after = before; after.Ctim == before.Ctim; { // the clock may not have advanced yet
		must(t, d.finish(t.Context(), dir, instant{flushed: true, settled: time.Unix(before.Ctim.Unix())}, nil))
		must(t, unix.Stat(filepath.Join(c.upper, "file"), &after))
		if time.Since(time.Unix(before.Ctim.Unix())) > time.Minute {
			t.Fatal("the file has kept its ctime")
		}
	}
	if after.Mtim != before.Mtim || after.Mode != before.Mode {
		t.Errorf("the file changed from %+v to %+v", before, after)
	}
}

// writingDisk calls write after each flush.
type writingDisk struct {
	runtime.DiskReader
	write func()
}

func (d writingDisk) Flush() error { defer d.write(); return d.DiskReader.Flush() }

type writingDisks struct {
	worker.Disks
	write func()
}

func (w writingDisks) ReadDisks(spec runtime.Spec, volumes []string, withMemory bool) ([]runtime.DiskReader, error) {
	disks, err := w.Disks.ReadDisks(spec, volumes, withMemory)
	if err == nil {
		disks[0] = writingDisk{disks[0], w.write}
	}
	return disks, err
}

// Without a flush at the instant, the copy can have the new contents of a file with its old ctime.
func TestSyncedContentsWithoutTheirCtime(t *testing.T) {
	c := newContainer(t)
	c.fill(c.upper, "log")
	known, flushes := c.settle(), 0
	c.neverFreezes = true
	c.capturer.Disks = writingDisks{c.capturer.Disks, func() {
		if flushes++; flushes == flushAttempts+1 { // the last one: the first pass flushes twice
			f, err := os.OpenFile(filepath.Join(c.upper, "log"), os.O_WRONLY, 0)
			must(t, err)
			_, err = f.WriteString("committed")
			must(t, errors.Join(err, unix.Fdatasync(int(f.Fd())), f.Close()))
		}
	}}
	defer func(margin time.Duration) { writeMargin = margin }(writeMargin)
	writeMargin = 100 * time.Millisecond // less than the failed pauses take, so that the old ctime is not recent
	b := c.backUp(known)
	if c.check(b); b.Flushed || !bytes.HasPrefix(b.contents["layer/upper/log"], []byte("committed")) {
		t.Errorf("the view %+v lacks the write", b.View)
	}
}

func TestViewSharesBlocksOnXFS(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "mkfs.xfs")
	image, data := filepath.Join(t.TempDir(), "host"), t.TempDir()
	const script = `truncate -s 320M "$0"; mkfs.xfs -q "$0"; mount -o loop "$0" "$1"`
	if out, err := exec.Command("sh", "-ec", script, image, data).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	t.Cleanup(func() { must(t, unix.Unmount(data, unix.MNT_DETACH)) })
	c := newContainerIn(t, data) // it lacks the free space that a copy asks for
	c.needsFlush = true
	c.fill(c.volume, "file")
	b := c.backUp(backup{})
	if c.check(b); b.Copied != 0 {
		t.Errorf("%d bytes were copied", b.Copied)
	}
	checkOneInstant(t, c)
}

func TestLayerAndVolumeShareOneInstant(t *testing.T) { checkOneInstant(t, newContainer(t)) }

func checkOneInstant(t *testing.T, c *container) {
	var stop atomic.Bool
	var written atomic.Int64
	done := make(chan error)
	go func() {
		var err error
		for n, end := int64(1), time.Now().Add(2*time.Minute); err == nil && !stop.Load() &&
			time.Now().Before(end); n++ {
			for _, dir := range []string{c.upper, c.volume} {
				c.running.Lock()
				err = errors.Join(err, overwrite(filepath.Join(dir, "counter"), fmt.Sprintf("%09d", n)), syncfs(dir))
				c.running.Unlock()
			}
			written.Store(n)
		}
		done <- err
	}()
	defer func() { stop.Store(true); must(t, <-done) }()
	for deadline := time.Now().Add(time.Minute); written.Load() == 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) { // without counters, the comparison below would pass
			t.Fatal("the writer has written nothing")
		}
	}
	var b backup
	for range 4 {
		before := written.Load()
		b = c.backUp(b)
		layer, _ := strconv.ParseInt(string(b.contents["layer/upper/counter"]), 10, 64)
		volume, _ := strconv.ParseInt(string(b.contents["volumes/data.1/counter"]), 10, 64)
		if volume < before || layer != volume && layer != volume+1 {
			t.Errorf("the layer has %d and the volume %d; both had %d before the backup", layer, volume, before)
		}
	}
}

func TestCleanRemovesAnAbandonedView(t *testing.T) {
	c := newContainer(t)
	c.fill(c.volume, "file")
	_, err := c.capturer.Take(t.Context(), c.request)
	must(t, err)
	c.check(c.backUp(backup{}))
	must(t, c.capturer.Clean(c.request.Dir))
}
