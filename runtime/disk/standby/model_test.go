package standby

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var (
	modelHistories = flag.Uint64("model.histories", 0, "the number of histories; 0: 1,500, or a million in a long run")
	modelFirst     = flag.Uint64("model.first", 0, "the number of the first history; 0: it follows from the seed")
)

// TestModel runs random histories of one disk on four hosts through this package and package blockcopy. Whenever a host
// mounts a copy, the copy must have the files that were promised for it.
func TestModel(t *testing.T) {
	count := *modelHistories
	switch {
	case count != 0:
	case testenv.Long():
		count = 1_000_000
	default:
		count = 1500
	}
	first := *modelFirst
	if first == 0 {
		first = testenv.Seed(t) << 32
	}
	dir, err := os.MkdirTemp("/dev/shm", "vzcluster-model") // a disk would make it wait for each fsync
	must(t, err)
	defer os.RemoveAll(dir)
	counts := map[string]int{}
	for number := first; number < first+count; number++ {
		w := newWorld(dir, number)
		if err := w.run(); err != nil {
			steps := strings.Join(w.log, "; ")
			t.Fatalf("%v\nafter: %s\nreplay: -model.first=%d -model.histories=1", err, steps, number)
		}
		for _, line := range w.log {
			counts[strings.TrimRight(line, " 0123456789")]++
		}
	}
	t.Logf("%d histories: %v", count, counts)
}

// TestPlantedBugs applies each patch in testdata/bugs to a copy of the code, and expects TestModel to find the bug. An
// ordinary run only applies the patches, and reports each as skipped.
func TestPlantedBugs(t *testing.T) {
	patches, _ := filepath.Glob("testdata/bugs/*.patch")
	if len(patches) < 6 {
		t.Fatalf("there are only %d bugs", len(patches))
	}
	for _, patch := range patches {
		t.Run(strings.TrimSuffix(filepath.Base(patch), ".patch"), func(t *testing.T) {
			overlay := testenv.Overlay(t, "../../..", patch)
			testenv.NeedLong(t)
			out, err := exec.Command("go", "test", "-count=1", "-vet=off", "-overlay", overlay, "-run", "TestModel$",
				".", "-model.first=1", "-model.histories=300000").CombinedOutput()
			if t.Logf("%s", out); err == nil || !strings.Contains(string(out), "replay:") {
				t.Error("the model did not find the bug")
			}
		})
	}
	testenv.NeedLong(t) // a test that has only applied the patches must not pass
}

const (
	modelHosts = 4
	noHost     = -1
)

// world is the state of one history. Each host has one image: the disk on the owner, and otherwise a cached copy. The
// standby's host keeps it in its Copy.
type world struct {
	*rand.Rand
	dir     string
	log     []string
	counter uint64
	images  hostImages
	history map[uint64]files // every state that the disk has had, by serial

	isSampling bool // the sample is random, so its reads must not draw numbers

	owner int
	disk  *mounted

	standby  int
	session  *session
	promised []uint64 // the serials that the standby's copy may have; several after a crash
	tampered bool     // another program has written it since its last sync

	snapshot *contents
	backups  map[int]contents // by host
}

// session is an open session of syncs.
type session struct {
	from *blockcopy.Follower
	to   *Writer
}

func newWorld(dir string, number uint64) *world {
	return &world{
		Rand: rand.New(rand.NewPCG(number, 0)), dir: dir, images: hostImages{}, history: map[uint64]files{},
		standby: noHost, backups: map[int]contents{},
	}
}

func (w *world) unused() uint64 {
	w.counter++
	return w.counter
}

func (w *world) note(step string, number int) {
	w.log = append(w.log, fmt.Sprint(step, " ", number))
}

func (w *world) oneIn(n int) bool { return w.IntN(n) == 0 }

func (w *world) otherHost() int { return (w.owner + 1 + w.IntN(modelHosts-1)) % modelHosts }

func (w *world) path(host int) string { return filepath.Join(w.dir, fmt.Sprint(host, ".img")) }

func (w *world) copy() Copy { return Copy{Dir: filepath.Join(w.dir, "standby"), Disks: w.images} }

// imageOn returns the path of a host's image, which need not exist.
func (w *world) imageOn(host int) string {
	if host == w.standby {
		return w.copy().Image("")
	}
	return w.path(host)
}

// run runs the history. Each has its own weights for the steps, so that some have many steps of a rare kind.
func (w *world) run() (err error) {
	defer func() {
		if failure := recover(); failure != nil {
			err = fmt.Errorf("%v", failure)
		}
	}()
	check(os.MkdirAll(w.copy().Dir, 0o700))
	empty := files{Serial: w.unused(), Regions: 2 + w.Int64N(maxRegions-1)}
	w.history[empty.Serial] = empty
	w.replaceDisk(contents{size: empty.size(), values: map[int64]uint64{0: empty.Serial}})
	for range 3 {
		w.write()
	}
	w.backups[w.owner] = readContents(w.path(w.owner))

	steps := []func(){w.write, w.free, w.sync, w.migrate, w.failOver}
	for _, step := range append([]func(){
		w.trim, w.loseEvents, w.switchSnapshot, w.resize, w.crash, w.rollBack, w.tamper, w.dropStandby,
	}, steps...) {
		for range w.IntN(3) {
			steps = append(steps, step)
		}
	}
	for range 6 + w.IntN(20) {
		steps[w.IntN(len(steps))]()
	}
	w.failOver()

	w.dropStandby()
	check(w.disk.Close())
	for path := range w.images {
		check(w.images.RemoveImages(path))
	}
	return nil
}

// mount makes a host the owner. Its image must have the files of one of some serials.
func (w *world) mount(host int, promised ...uint64) {
	f, err := os.OpenFile(w.path(host), os.O_RDWR, 0)
	check(err)
	serial := getBlock(f, 0)
	if !slices.Contains(promised, serial) {
		panic(fmt.Sprintf("host %d has the metadata %d, not one of %v", host, serial, promised))
	}
	want := w.history[serial]
	for block := range want.blocks() {
		if got := getBlock(f, offsetOf(block)); want.Used[block] && got != want.Values[block] {
			panic(fmt.Sprintf("block %d on host %d has %d, not %d", block, host, got, want.Values[block]))
		}
	}
	tags, _ := w.images[w.path(host)].Unseal()
	check(f.Truncate(want.size())) // a standby's image may have grown for a later sync
	w.owner = host
	w.disk = &mounted{File: f, files: want, unused: w.unused}
	w.disk.tags = tags.Completed(want.size(), runtime.Tag(w.unused()))
}

// unmount seals the owner's image, and returns its serial.
func (w *world) unmount() uint64 {
	w.endSession()
	check(w.disk.Close())
	m := w.images[w.path(w.owner)]
	m.untracked = false
	m.Seal(w.disk.tags)
	m.Save()
	return w.disk.Serial
}

// replaceDisk gives the owner, whose disk is not mounted, a new image.
func (w *world) replaceDisk(c contents) {
	c.writeTo(w.path(w.owner))
	w.images[w.path(w.owner)] = &image{}
	w.mount(w.owner, c.values[0])
}

// change changes a random block.
func (w *world) change(step string, do func(block int)) {
	block := w.IntN(w.disk.blocks())
	w.note(step, block)
	do(block)
	w.history[w.disk.Serial] = w.disk.files
}

func (w *world) write() {
	value := w.unused()
	if w.oneIn(6) {
		value = 0
	}
	w.change("write", func(block int) { w.disk.write(block, value) })
}

func (w *world) free() { w.change("free", w.disk.free) }
func (w *world) trim() { w.change("trim", w.disk.trim) }

// work lets the guest run beside a copy.
func (w *world) work() {
	[]func(){w.write, w.write, w.free, w.trim, w.loseEvents}[w.IntN(5)]()
}

// race lets the guest run right after a read of its disk, now and then.
func (w *world) race() {
	if !w.isSampling && w.oneIn(12) {
		w.work()
	}
}

func (w *world) loseEvents() {
	w.note("lose events", len(w.disk.readers))
	for _, r := range w.disk.readers {
		r.all = true
	}
}

// peer is the receiving side of the exchange of maps.
type peer interface {
	Consider(context.Context, io.Reader) error
	Checksums(context.Context, io.Writer) error
}

// exchange fails if the sample finds a difference, because no step of the model gets past the seals.
func (w *world) exchange(from *blockcopy.Sender, to peer) {
	var offer, sums bytes.Buffer
	check(from.Offer(&offer, w.oneIn(10)))
	w.race()
	check(to.Consider(context.Background(), &offer))
	check(to.Checksums(context.Background(), &sums))
	w.isSampling = true
	check(from.Learn(&sums))
	w.isSampling = false
}

func (w *world) endSession() {
	if w.session != nil {
		check(w.session.from.Close(), w.session.to.Close())
	}
	w.session = nil
}

// dropStandby makes the standby's image a cached copy.
func (w *world) dropStandby() {
	if w.standby == noHost {
		return
	}
	w.note("drop the standby on", w.standby)
	w.endSession()
	check(w.copy().Invalidate())
	w.images.rename(w.copy().Image(""), w.path(w.standby))
	w.standby = noHost
	w.promised = nil
}

var errCrash = errors.New("the host crashed")

func (w *world) sync() {
	if w.standby == noHost {
		w.standby = w.otherHost()
		w.images.rename(w.path(w.standby), w.copy().Image(""))
	}
	w.note("sync to", w.standby)
	if w.session == nil {
		to, err := w.copy().Open(context.Background(), []DiskInfo{{Size: w.disk.size()}}, noSeed)
		check(err)
		r := w.disk.open(w.race)
		w.session = &session{from: &blockcopy.Follower{Sender: blockcopy.NewSender(r), Pause: noPause}, to: to}
		w.exchange(w.session.from.Sender, to)
	}
	var pass bytes.Buffer
	_, err := w.session.from.Follow(context.Background(), &pass, time.Hour)
	check(err)

	to := w.session.to
	to.copy.failpoint = func(string) error {
		if w.oneIn(60) {
			return errCrash
		}
		return nil
	}
	if w.oneIn(15) { // the connection breaks
		pass.Truncate(w.IntN(pass.Len()))
	}
	err = to.Receive(context.Background(), &pass)
	if err == nil {
		w.promised = append(w.promised, w.disk.Serial)
		err = to.Commit(time.Now(), "")
	}
	if err == nil {
		w.promised = []uint64{w.disk.Serial}
		w.tampered = false
		err = to.Apply()
	}
	switch {
	case errors.Is(err, errCrash):
		w.crashHost(w.standby)
	case errors.Is(err, io.ErrUnexpectedEOF), err != nil && w.tampered:
		w.endSession()
	default:
		check(err)
	}
	if _, found := w.backups[w.standby]; !found {
		w.backups[w.standby] = readContents(w.imageOn(w.standby))
	}
}

func noPause(context.Context, func(context.Context)) (time.Duration, error) { return 0, nil }

// failOver promotes the standby's copy, unless that is known not to be current.
func (w *world) failOver() {
	if w.standby == noHost {
		return
	}
	w.endSession()
	st, err := w.copy().Status()
	check(err)
	if st.Altered && !w.tampered {
		panic("the standby's copy counts as altered, although nothing has touched it")
	}
	if !st.Complete || st.Altered {
		w.note("refuse a failover to", w.standby)
		return
	}
	w.note("fail over to", w.standby)
	_, err = w.copy().Release()
	check(err)
	w.unmount()
	if w.oneIn(2) { // it has lost power
		w.images[w.path(w.owner)].Forget()
	}
	host := w.standby
	promised := w.promised
	w.dropStandby()
	w.mount(host, promised...)
}

// migrate moves the disk, or aborts the move after any pass.
func (w *world) migrate() {
	target := w.otherHost()
	w.note("migrate to", target)
	lent := target == w.standby && w.lend()
	raw, err := w.images.WriteImage(w.path(target), "", w.disk.size(), runtime.Space{})
	check(err)
	r := w.disk.open(w.race)
	from := blockcopy.NewSender(r)
	to := blockcopy.NewReceiver(from.Sizes(), raw)
	if lent {
		check(to.AllowUndo(w.dir))
	}
	w.exchange(from, to)

	aborted := false
	for left := w.IntN(3); left >= 0 && !aborted; left-- {
		if left == 0 {
			r.race = func() {}
		}
		var pass bytes.Buffer
		_, err := from.Send(context.Background(), &pass, left == 0)
		check(err)
		aborted = w.oneIn(5)
		if aborted && w.oneIn(2) {
			pass.Truncate(w.IntN(pass.Len()))
		}
		if _, err := to.Receive(context.Background(), &pass); !aborted {
			check(err)
		}
		if left > 0 && w.oneIn(2) {
			w.work()
		}
	}
	check(from.Close())

	switch {
	case !aborted:
		check(to.Release(), to.Close())
		if lent {
			w.dropStandby()
		}
		w.mount(target, w.unmount())
	case w.oneIn(4):
		w.note("abort by a crash of", target)
		w.images[w.path(target)].untracked = true
		check(to.Close())
		if lent {
			w.dropStandby()
		}
	case lent:
		w.note("abort and give back the copy of", target)
		check(to.Undo(), to.Close())
		w.images.rename(w.path(target), w.copy().Image(""))
		check(w.copy().Reinstate(time.Now()))
	default:
		w.note("abort on", target)
		check(to.Close())
	}
}

// lend makes the standby's image that of a migration. It reports whether an abort can give it back.
func (w *world) lend() bool {
	w.endSession()
	disks, err := w.copy().Release()
	check(err)
	if len(disks) == 0 || disks[0].Size != w.disk.size() {
		w.dropStandby()
		return false
	}
	w.images.rename(w.copy().Image(""), w.path(w.standby))
	return true
}

// switchSnapshot takes a snapshot, or switches to it.
func (w *world) switchSnapshot() {
	if w.snapshot == nil || w.oneIn(3) {
		w.note("take a snapshot on", w.owner)
		taken := readContents(w.path(w.owner))
		w.snapshot = &taken
		return
	}
	w.note("switch to the snapshot on", w.owner)
	w.unmount()
	w.replaceDisk(*w.snapshot)
}

// resize grows the mounted disk, or shrinks it as a boot does.
func (w *world) resize() {
	w.endSession()
	regions := 2 + w.Int64N(maxRegions-1)
	w.note("resize to", int(regions))
	shrinks := regions < w.disk.Regions
	w.disk.Regions = regions
	clear(w.disk.Used[w.disk.blocks():])
	check(w.disk.Truncate(w.disk.size()))
	w.disk.commit()
	w.history[w.disk.Serial] = w.disk.files
	if shrinks {
		w.unmount()
		w.replaceDisk(readContents(w.path(w.owner)))
	}
}

func (w *world) crash() { w.crashHost(w.IntN(modelHosts)) }

func (w *world) crashHost(host int) {
	w.note("crash", host)
	m := w.images[w.imageOn(host)]
	switch {
	case host == w.owner:
		serial := w.unmount()
		m.Forget()
		w.mount(host, serial)
	case m != nil:
		m.untracked = true
		if host == w.standby {
			w.endSession()
		}
		m.sealed = m.sealed && m.saved
	}
}

// outside lets another program change the image of a host. It leaves out a standby's image that has no seal, because
// nothing can show a change there.
func (w *world) outside(step string, host int, change func(path string, m *image)) {
	m := w.images[w.imageOn(host)]
	isUnprotected := host == w.standby && m != nil && !m.sealed
	if m == nil || isUnprotected {
		return
	}
	w.note(step, host)
	change(w.imageOn(host), m)
	m.broken = true
	w.tampered = w.tampered || host == w.standby
}

// rollBack backs up the pool of a host, or restores it.
func (w *world) rollBack() {
	host := []int{w.owner, max(w.standby, 0), w.IntN(modelHosts)}[w.IntN(3)]
	backup, found := w.backups[host]
	_, isMountable := w.history[backup.values[0]]
	switch {
	case w.images[w.imageOn(host)] == nil:
	case !found:
		w.note("back up", host)
		w.backups[host] = readContents(w.imageOn(host))
	case host != w.owner:
		w.outside("roll back", host, func(path string, m *image) {
			m.behind = m.behind || !maps.Equal(backup.values, readContents(path).values)
			backup.writeTo(path)
		})
	case isMountable && backup.holds(w.history[backup.values[0]]): // the administrator keeps these disks
		w.unmount()
		w.outside("roll back the owner", host, func(path string, _ *image) { backup.writeTo(path) })
		w.mount(host, backup.values[0])
	}
}

// holds reports whether c has some files. The backup of a cached copy may be of no instant.
func (c contents) holds(f files) bool {
	for block := range f.blocks() {
		if f.Used[block] && c.values[offsetOf(block)] != f.Values[block] {
			return false
		}
	}
	return c.size == f.size()
}

// tamper overwrites a block of a copy.
func (w *world) tamper() {
	w.outside("change the copy on", w.otherHost(), func(path string, _ *image) {
		c := readContents(path)
		c.values[offsetOf(w.IntN(int(c.size/mib-1)*blocksPerRegion))] = w.unused()
		c.writeTo(path)
	})
}
