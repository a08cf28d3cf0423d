package storage

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/changes"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/writemap"
)

// diskHost is a host with one copy of a disk.
type diskHost struct {
	Images
	t          *testing.T
	dir, image string
	root       string                           // where the disk is mounted while this host owns it
	recheck    func(size int64) runtime.Extents // of its senders

	expectsWrongMaps bool
}

var movedLimit = limit(96)

const (
	movedData = 64 * mib

	// A copy that uses the maps reads less than this. The oldest copy in these tests lacks 16 regions of data and a few
	// of metadata, and the sample adds 2 MiB. A full comparison reads at least movedData.
	fewBytes = movedData / 2
)

func newDiskHost(t *testing.T) *diskHost {
	dir := tempDir(t)
	h := &diskHost{t: t, dir: dir, image: filepath.Join(dir, "disk.img"), root: t.TempDir()}
	t.Cleanup(func() {
		must(t, h.Unmount(h.root))
		h.Changes.Close()
		must(t, loop.Unmount(h.Changes.Pins))
	})
	h.restartAgent()
	recorder, err := writemap.Open(h.Changes.Pins)
	must(t, err)
	must(t, recorder.Close())
	return h
}

// restartAgent drops all that the agent had in memory.
func (h *diskHost) restartAgent() {
	if h.Changes != nil {
		h.Changes.Close()
	}
	h.Changes = &changes.Store{
		Dir: filepath.Join(h.dir, "changes"), Pins: filepath.Join(h.dir, "bpf"), Log: slog.New(slog.DiscardHandler),
	}
	must(h.t, h.Changes.Sweep(h.dir))
}

// reboot also drops what the kernel had, but keeps the mount.
func (h *diskHost) reboot() {
	h.Changes.Close()
	must(h.t, loop.Unmount(h.Changes.Pins))
	h.restartAgent()
}

func (h *diskHost) start() { must(h.t, h.Mount(h.image, h.root, 0, movedLimit)) }
func (h *diskHost) stop()  { must(h.t, h.Unmount(h.root)) }

// scribble overwrites a few blocks of the data.
func (h *diskHost) scribble() {
	f, err := os.OpenFile(filepath.Join(h.root, "data"), os.O_WRONLY, 0)
	must(h.t, err)
	for range 2 {
		_, err := f.WriteAt(noise(blockSize), rand.Int64N(movedData/blockSize)*blockSize)
		must(h.t, err)
	}
	must(h.t, errors.Join(f.Sync(), f.Close()))
}

// newOwner returns a host on which the disk is mounted and has data.
func newOwner(t *testing.T) *diskHost {
	h := newDiskHost(t)
	must(t, h.Create(h.image, movedLimit))
	h.start()
	must(t, writeSynced(filepath.Join(h.root, "data"), noise(movedData)))
	return h
}

// countingDisk counts the bytes that are read.
type countingDisk struct {
	*disk
	bytes int64
}

func (d *countingDisk) ReadExtents(to []byte, extents runtime.Extents) error {
	d.bytes += extents.Length()
	return d.disk.ReadExtents(to, extents)
}

// transfer is a copy between two hosts.
type transfer struct {
	blockcopy.Local
	source *countingDisk
	target runtime.RawImage
}

// begin exchanges the maps and checksums.
func (h *diskHost) begin(to *diskHost) transfer {
	t := h.t
	reader, err := h.Read(h.image)
	must(t, err)
	c := transfer{source: &countingDisk{disk: reader.(*disk)}}
	c.target, err = to.Write(to.image, reader.Size(), movedLimit)
	must(t, err)
	c.From = blockcopy.NewSender(c.source)
	c.From.Recheck = h.recheck
	c.To = blockcopy.NewReceiver(c.From.Sizes(), c.target)
	exchange := func() error {
		var offer, sums bytes.Buffer
		must(t, c.From.Offer(&offer, false))
		must(t, c.To.Consider(t.Context(), &offer))
		must(t, c.To.Checksums(t.Context(), &sums))
		return c.From.Learn(&sums)
	}
	if err = exchange(); h.expectsWrongMaps && errors.Is(err, blockcopy.ErrMapsWrong) {
		err = exchange()
	}
	must(t, err)
	return c
}

// finish runs the last pass, and compares the two images.
func (h *diskHost) finish(c transfer, to *diskHost) {
	t := h.t
	t.Helper()
	must(t, c.Pass(t.Context(), true))
	must(t, c.To.Sync())
	free := freeExtents(c.source.root)
	ours, theirs := readImage(t, h.image), readImage(t, to.image)
	for _, used := range (runtime.Extents{{End: int64(len(ours))}}).Without(free) {
		if !bytes.Equal(ours[used.Start:used.End], theirs[used.Start:used.End]) {
			t.Fatalf("the copy differs in %+v", used)
		}
	}
	must(t, c.To.Release())
}

func readImage(t *testing.T, image string) []byte {
	f, err := os.Open(image)
	must(t, err)
	defer f.Close()
	must(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	data, err := io.ReadAll(f)
	must(t, err)
	return data
}

// copyTo updates the copy of another host, and returns the bytes that this host has read.
func (h *diskHost) copyTo(to *diskHost) int64 {
	h.t.Helper()
	c := h.begin(to)
	h.finish(c, to)
	must(h.t, c.Close())
	return c.source.bytes
}

// moveTo takes the steps of a migration, and returns the bytes that this host has read.
func (h *diskHost) moveTo(to *diskHost) int64 {
	h.t.Helper()
	c := h.begin(to)
	must(h.t, c.Pass(h.t.Context(), false))
	h.scribble()
	h.finish(c, to)
	to.start()
	must(h.t, c.Close())
	h.stop()
	cached := h.image + ".cached"
	must(h.t, h.Rename(h.image, cached))
	must(h.t, h.Unreserve(cached))
	must(h.t, h.Rename(cached, h.image))
	return c.source.bytes
}

func TestHostWithACopyGetsOnlyTheChanges(t *testing.T) {
	a, b, c := newOwner(t), newDiskHost(t), newDiskHost(t)
	if read := a.moveTo(b); read < movedData {
		t.Fatalf("the first copy read only %d bytes", read)
	}
	b.moveTo(c)
	for _, step := range []struct {
		name     string
		from, to *diskHost
		before   func()
	}{
		{"a further move", c, a, func() {}},
		{"a restart of both agents", a, b, func() { a.scribble(); a.restartAgent(); b.restartAgent() }},
		{"a reboot of the target", b, c, c.reboot},
		{"a restart of the container", c, b, func() { c.scribble(); c.stop(); c.start() }},
		{"a reboot after a stop", b, a, func() { b.scribble(); b.stop(); b.reboot(); b.start() }},
		{"a look at the map and a restart", a, c, func() {
			a.ChangeMap(a.image)
			a.scribble()
			a.ChangeMap(a.image)
			a.restartAgent()
		}},
	} {
		step.before()
		step.from.scribble()
		if read := step.from.moveTo(step.to); read > fewBytes {
			t.Errorf("after %s, the source read %d MiB", step.name, read/mib)
		}
	}
}

// damage overwrites the middle of an image directly, and keeps the time of its last modification.
func damage(t *testing.T, image string) {
	info, err := os.Stat(image)
	must(t, err)
	for time.Since(info.ModTime()) < 20*time.Millisecond { // older kernels have a coarse clock
		time.Sleep(time.Millisecond)
	}
	f, err := os.OpenFile(image, os.O_WRONLY, 0)
	must(t, err)
	_, err = f.WriteAt(noise(blockSize), info.Size()/2)
	must(t, errors.Join(err, f.Close(), os.Chtimes(image, info.ModTime(), info.ModTime())))
}

func TestDoubtfulCopyIsCompared(t *testing.T) {
	owner, other := newOwner(t), newDiskHost(t)
	owner.copyTo(other)
	for name, fault := range map[string]func(){
		"the copy is damaged": func() { damage(t, other.image) },
		"the copy is damaged while no agent runs, and renamed": func() {
			damage(t, other.image)
			other.reboot()
			must(t, other.Rename(other.image, other.image+".2"))
			must(t, other.Rename(other.image+".2", other.image))
		},
		"the stopped disk is changed": func() { owner.stop(); damage(t, owner.image); owner.start() },
		"the disk is mounted by another program": func() {
			owner.stop()
			must(t, Images{}.Mount(owner.image, owner.root, 0, movedLimit))
			owner.scribble()
		},
		"the owner loses the kernel's bitmap": func() { owner.scribble(); owner.reboot() },
		"the record of the copy is damaged": func() {
			records, _ := filepath.Glob(filepath.Join(other.Changes.Dir, "*"))
			must(t, os.Truncate(records[0], 60))
			other.restartAgent()
		},
		"the target's agent dies during a copy": func() {
			owner.scribble()
			c := owner.begin(other)
			must(t, c.Pass(t.Context(), false))
			must(t, errors.Join(c.From.Close(), c.target.Close()))
			other.restartAgent()
		},
	} {
		fault()
		if read := owner.copyTo(other); read < movedData {
			t.Errorf("%s: the source read only %d MiB", name, read/mib)
		}
		if read := owner.copyTo(other); read > fewBytes {
			t.Errorf("%s: the next copy read %d MiB again", name, read/mib)
		}
	}
}

// A write to the device below the host's file system changes no time of the copy.
func TestDamageBelowTheFileSystemIsRepaired(t *testing.T) {
	for _, kind := range []string{"ext4", "xfs"} {
		owner, other := newOwner(t), newDiskHost(t)
		device, dir := hostDevice(t, kind, 400)
		other.image = filepath.Join(dir, "disk.img")
		owner.copyTo(other)
		overwriteBelow := func() (offset int64) {
			copied := readImage(t, other.image)
			block := copied[len(copied)/2:][:blockSize]
			at := bytes.Index(readImage(t, device), block)
			f, err := os.OpenFile(device, os.O_WRONLY, 0)
			must(t, err)
			_, err = f.WriteAt(noise(16), int64(at))
			must(t, err, f.Close())
			if bytes.Equal(copied, readImage(t, other.image)) {
				t.Fatal("the copy has no damage")
			}
			return int64(len(copied) / 2)
		}

		overwriteBelow()
		must(t, unix.Unmount(dir, 0), run("mount", "-o", "loop", device, dir))
		owner.copyTo(other)

		middle := overwriteBelow()
		owner.recheck = func(int64) runtime.Extents { return runtime.Extents{{Start: middle, End: middle + 1}} }
		for range 2 {
			if read := owner.copyTo(other); read > fewBytes {
				t.Errorf("on %s, the source read %d MiB for a recheck", kind, read/mib)
			}
		}
	}
}

func TestDamageDuringACopyEndsIt(t *testing.T) {
	owner, other := newOwner(t), newDiskHost(t)
	owner.copyTo(other)
	c := owner.begin(other)
	damage(t, other.image)
	if err := c.Pass(t.Context(), true); err == nil {
		t.Error("the pass succeeded")
	}
	must(t, c.Close())
	owner.copyTo(other)
}

// An aborted copy has newer data than its map in some regions, and a target that mounts it writes its own.
func TestAbortedAndDivergedCopiesGetOnlyTheDifferences(t *testing.T) {
	owner, other := newOwner(t), newDiskHost(t)
	owner.copyTo(other)
	original, err := os.ReadFile(filepath.Join(owner.root, "data"))
	must(t, err)

	c := owner.begin(other)
	must(t, os.WriteFile(filepath.Join(owner.root, "more"), original[:mib], 0o600))
	must(t, c.Pass(t.Context(), false))
	must(t, c.Close())
	if read := owner.copyTo(other); read > fewBytes {
		t.Errorf("after an abort, the source read %d MiB", read/mib)
	}

	other.start()
	other.scribble()
	other.stop()
	owner.scribble()
	if read := owner.copyTo(other); read > fewBytes {
		t.Errorf("after both have written, the source read %d MiB", read/mib)
	}
}

// Writers run through the handshakes, the passes and the restarts, so writes are pending whenever a map is taken.
func TestCopiesAreExactUnderLoad(t *testing.T) {
	const rounds = 6
	owner := newOwner(t)
	others := []*diskHost{newDiskHost(t), newDiskHost(t)}
	for round := range rounds {
		var stop atomic.Bool
		var writers sync.WaitGroup
		for range 2 {
			writers.Go(func() {
				for i := 0; i < 4 && !stop.Load(); i++ {
					owner.scribble()
				}
			})
		}
		owner.Untraced = rand.IntN(3) == 0
		target := rand.IntN(len(others))
		for range 20 {
			owner.ChangeMap(owner.image)
		}
		if rand.IntN(2) == 0 {
			owner.restartAgent()
		}
		c := owner.begin(others[target])
		must(t, c.Pass(t.Context(), false))
		stop.Store(true)
		writers.Wait()
		owner.finish(c, others[target])
		must(t, c.Close())
		if round%2 == 1 {
			owner.stop()
			owner, others[target] = others[target], owner
			owner.start()
		}
	}
}

// The owner is the older copy after a failover. A block that it uses may have been free when the other copy was made.
func TestOlderDiskRepairsTheFreeBlocksOfANewerCopy(t *testing.T) {
	owner, standby, cache := newOwner(t), newDiskHost(t), newDiskHost(t)
	owner.copyTo(standby)
	must(t, os.Remove(filepath.Join(owner.root, "data")))
	owner.stop() // a block is free only after the journal's commit
	owner.start()
	if read := owner.copyTo(cache); read > fewBytes {
		t.Errorf("the source read %d MiB of a deleted file", read/mib)
	}
	standby.start()
	standby.copyTo(cache)
}

func TestFreeRegionsAreNotCompared(t *testing.T) {
	a, b := newOwner(t), newDiskHost(t)
	must(t, os.Remove(filepath.Join(a.root, "data")))
	a.stop()
	must(t, run("cp", "--sparse=never", a.image, b.image)) // it has neither holes nor a map
	a.start()
	if read := a.copyTo(b); read > fewBytes {
		t.Errorf("the source read %d MiB of a deleted file", read/mib)
	}
}

func TestFewFreeBlocksCostNoComparison(t *testing.T) {
	a, b := newOwner(t), newDiskHost(t)
	f, err := os.OpenFile(filepath.Join(a.root, "data"), os.O_WRONLY, 0)
	must(t, err)
	for at := int64(0); at < movedData; at += mib / 2 {
		must(t, unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, 64<<10))
	}
	must(t, f.Close())
	a.stop()
	a.start()
	a.moveTo(b)
	if read := b.moveTo(a); read > fewBytes {
		t.Errorf("the way back read %d MiB", read/mib)
	}
}

// falsify overwrites half of the data of a copy, and gives it a seal and the map that it had.
func (h *diskHost) falsify() {
	raw, err := h.Write(h.image, mustSize(h.t, h.image), movedLimit)
	must(h.t, err)
	had, err := raw.Record.Unseal()
	must(h.t, err)
	_, err = raw.WriteAt(make([]byte, movedData/2), raw.Size/4)
	must(h.t, err)
	raw.Record.Seal(had)
	must(h.t, raw.Close())
}

func TestSampleFindsAWrongRecord(t *testing.T) {
	owner, wrong, other := newOwner(t), newDiskHost(t), newDiskHost(t)
	owner.copyTo(wrong)
	owner.copyTo(other)
	wrong.falsify()
	owner.expectsWrongMaps = true
	owner.copyTo(wrong)
	owner.expectsWrongMaps = false
	if read := owner.copyTo(wrong); read > fewBytes {
		t.Errorf("the next copy read %d MiB again", read/mib)
	}
	if read := owner.copyTo(other); read < movedData {
		t.Errorf("the source still trusts its former map, and read only %d MiB", read/mib)
	}
}

// The tags in the files of earlier builds stand only for the blocks that were in use.
func TestMapOfAnEarlierBuildIsNotTrusted(t *testing.T) {
	owner, other := newOwner(t), newDiskHost(t)
	owner.copyTo(other)
	records, _ := filepath.Glob(filepath.Join(other.Changes.Dir, "*"))
	raw, err := os.ReadFile(records[0])
	must(t, err)
	body := bytes.Replace(raw[sha256.Size:], []byte(`"exact":true,`), nil, 1)
	sum := sha256.Sum256(body)
	must(t, os.WriteFile(records[0], append(sum[:], body...), 0o600))
	other.restartAgent()
	if read := owner.copyTo(other); read < movedData {
		t.Errorf("the source read only %d MiB", read/mib)
	}
}

// A file gets free blocks without a write from fallocate, so the sample sees whatever they held.
func TestEqualTagsMeanEqualBytesAfterDiscards(t *testing.T) {
	from, to := newOwner(t), newDiskHost(t)
	for move := range 3 {
		c := from.begin(to)
		must(t, c.Pass(t.Context(), false))
		must(t, run("sh", "-ec", `cd "$0"; head -c 5000K /dev/urandom >new; mv new data; sync -f .; fstrim .`,
			from.root))
		from.finish(c, to)
		must(t, c.Close())
		from.stop()
		ours, theirs := readImage(t, from.image), readImage(t, to.image)
		for _, e := range from.ChangeMap(from.image).Same(to.ChangeMap(to.image), int64(len(ours))) {
			for at := e.Start; at < e.End; at += mib {
				if !bytes.Equal(ours[at:at+mib], theirs[at:at+mib]) {
					t.Fatalf("after move %d, region %d differs", move, at/mib)
				}
			}
		}
		to.start()
		from, to = to, from
	}
}

// A thin image discards the blocks of each deleted file, and fstrim does that on any image.
func TestOlderDiskRepairsTheDiscardedBlocksOfANewerCopy(t *testing.T) {
	owner, standby, cache := newOwner(t), newDiskHost(t), newDiskHost(t)
	owner.copyTo(standby)
	must(t, run("sh", "-ec", `cd "$0"; rm data; sync -f .; fstrim .`, owner.root))
	owner.copyTo(cache)
	standby.start()
	standby.copyTo(cache)
}
