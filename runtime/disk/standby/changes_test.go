package standby

import (
	"bytes"
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/changes"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
)

// mappedDisk is an idle disk in memory that has a change map.
type mappedDisk struct {
	data    []byte
	tags    runtime.ChangeMap
	started bool
	read    int
}

func newMappedDisk() mappedDisk {
	return mappedDisk{data: randomVersion(4)[0], tags: runtime.ChangeMap{}.Completed(4*mib, 1)}
}

// written returns the disk after a write to two regions.
func (d mappedDisk) written(tag runtime.Tag) mappedDisk {
	d.data = slices.Clone(d.data)
	for _, at := range []int64{mib, 3 * mib} {
		rand.Read(d.data[at : at+8192])
		d.tags = d.tags.With(runtime.Extents{{Start: at, End: at + 8192}}, tag)
	}
	return d
}

func (d *mappedDisk) ReadAt(b []byte, at int64) (int, error) {
	d.read += len(b)
	return copy(b, d.data[at:]), nil
}

func (d *mappedDisk) Changes() (c runtime.Changes, _ error) {
	if !d.started {
		c = runtime.Changes{All: true, Extents: runtime.Extents{{End: d.Size()}}}
	}
	d.started = true
	return c, nil
}

func (d *mappedDisk) ChangeMap() runtime.ChangeMap { return d.tags }
func (d *mappedDisk) Size() int64                  { return int64(len(d.data)) }
func (d *mappedDisk) ResetChangeMap()              { d.tags = runtime.ChangeMap{} }
func (*mappedDisk) Flush() error                   { return nil }
func (*mappedDisk) Close() error                   { return nil }

// restarted returns the copy as a new agent sees it.
func restarted(c Copy) Copy {
	maps := &changes.Store{Dir: filepath.Join(c.Dir, "..", "changes"), Log: slog.New(slog.DiscardHandler)}
	c.Disks = disksOf{storage.Images{Thin: true, Changes: maps}}
	return c
}

// syncOnce syncs a disk in a new session, which it leaves open.
func syncOnce(t *testing.T, c Copy, d *mappedDisk) (*Writer, error) {
	w, err := c.Open(t.Context(), []DiskInfo{{Size: d.Size()}}, noSeed)
	must(t, err)
	from := blockcopy.NewSender(d)
	var offer, checksums, pass bytes.Buffer
	must(t, from.Offer(&offer, false))
	must(t, w.Consider(t.Context(), &offer))
	must(t, w.Checksums(t.Context(), &checksums))
	must(t, from.Learn(&checksums))
	_, err = from.Send(t.Context(), &pass, true)
	must(t, err)
	if err = w.Receive(t.Context(), &pass); err == nil {
		err = w.Commit(time.Now(), "")
	}
	if err == nil {
		err = w.Apply()
	}
	return w, err
}

// syncExactly syncs a disk, compares the whole image, and returns the bytes that the owner has read.
func syncExactly(t *testing.T, c Copy, d mappedDisk) int {
	t.Helper()
	w, err := syncOnce(t, c, &d)
	must(t, errors.Join(err, w.Close()))
	image, err := os.ReadFile(c.Image(""))
	must(t, err)
	if !bytes.Equal(image, d.data) {
		t.Fatal("the copy differs from the disk")
	}
	return d.read
}

func TestNewSessionReadsOnlyTheChanges(t *testing.T) {
	const maxSample = 5 * 32 << 10 // bytes
	c, old := newCopy(t, t.TempDir()), newMappedDisk()
	syncExactly(t, restarted(c), old)
	if read := syncExactly(t, restarted(c), old); read > maxSample {
		t.Errorf("%d bytes of an unchanged disk were read", read)
	}
	if read := syncExactly(t, restarted(c), old.written(2)); read < 2*mib || read > 2*mib+maxSample {
		t.Errorf("%d bytes were read for two regions", read)
	}
}

// The next session may come from a disk with the old tags, which the half-written copy must no longer claim.
func TestMapHoldsAfterACrashAtEveryStep(t *testing.T) {
	old := newMappedDisk()
	next := old.written(2)
	for _, killed := range []bool{true, false} {
		for _, later := range []mappedDisk{old, next} {
			for n, crashed := 0, "start"; crashed != ""; n++ {
				c := newCopy(t, t.TempDir())
				syncExactly(t, restarted(c), old)
				crashed = ""
				sent := next
				w, _ := syncOnce(t, crashAt(restarted(c), n, &crashed), &sent)
				if killed {
					must(t, w.images.files[0].Close())
				} else {
					must(t, w.Close())
				}
				syncExactly(t, restarted(c), later)
			}
		}
	}
}

func TestDamageDuringASessionIsRepairedByTheNext(t *testing.T) {
	c, disk := restarted(newCopy(t, t.TempDir())), newMappedDisk()
	sent := disk
	w, err := syncOnce(t, c, &sent)
	must(t, err)
	for synced := time.Now(); time.Since(synced) < 20*time.Millisecond; { // older kernels have a coarse clock
		must(t, os.WriteFile(c.Image(""), randomVersion(4)[0], 0o600))
	}
	if err := w.Commit(time.Now(), ""); err == nil {
		t.Error("the session went on")
	}
	must(t, w.Close())
	syncExactly(t, c, disk)
}

// overwrite changes the image of a copy as another program would, until its times show that.
func overwrite(t *testing.T, c Copy) {
	for began := time.Now(); time.Since(began) < 20*time.Millisecond; { // older kernels have a coarse clock
		must(t, os.WriteFile(c.Image(""), randomVersion(4)[0], 0o600))
	}
}

func wantAltered(t *testing.T, c Copy, want bool, when string) {
	t.Helper()
	st, err := c.Status()
	must(t, err)
	if !st.Complete || st.Altered != want {
		t.Errorf("%s, the status is %+v", when, st)
	}
}

func TestChangedCopyIsAlteredUntilItIsRepaired(t *testing.T) {
	for _, sealsOnly := range []bool{false, true} {
		c, disk := newCopy(t, t.TempDir()), newMappedDisk()
		agent := func() Copy {
			again := restarted(c)
			again.Disks.(disksOf).Storage.(storage.Images).Changes.SealsOnly = sealsOnly
			return again
		}
		syncExactly(t, agent(), disk)
		wantAltered(t, agent(), false, "after a sync")
		overwrite(t, c)
		wantAltered(t, agent(), true, "after the change")
		maps := agent().Disks.(disksOf).Storage.(storage.Images).Changes
		must(t, maps.Keep(c.Image(""), func() error { return nil }))
		wantAltered(t, agent(), true, "after the renewal of its reservation")

		w, err := agent().Open(t.Context(), []DiskInfo{{Size: disk.Size()}}, noSeed)
		must(t, err)
		must(t, w.Close())
		wantAltered(t, agent(), true, "after a session without a sync")
		syncExactly(t, agent(), disk)
		wantAltered(t, agent(), false, "after the next sync")
	}
}
