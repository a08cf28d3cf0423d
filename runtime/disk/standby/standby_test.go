package standby

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mounttest"
)

func TestMain(m *testing.M) { os.Exit(mounttest.Run(m.Run)) }

const mib = 1 << 20

var volumes = []string{"", "data.1"}

var must = testenv.Must

// disksOf implements Disks.
type disksOf struct{ runtime.Storage }

func (d disksOf) WriteImage(image, pool string, size int64, limit runtime.Space) (runtime.RawImage, error) {
	if pool != "" {
		d.Storage = d.In(pool)
	}
	return d.Write(image, size, limit)
}

func (d disksOf) StatImage(image string) (runtime.ImageInfo, error)   { return d.Stat(image) }
func (d disksOf) MarkImage(image string) error                        { return d.Mark(image) }
func (d disksOf) VerifyImage(image string) (runtime.Integrity, error) { return d.Verify(image) }
func (d disksOf) RemoveImages(path string) error                      { return d.RemoveAll(path) }

func noSeed(string) *os.File { return nil }

func newCopy(t *testing.T, dir string) Copy {
	c := Copy{Dir: filepath.Join(dir, "101"), Disks: disksOf{storage.Images{Thin: true}}}
	must(t, c.SetLabel("web"))
	return c
}

// version is the contents of the layer and the volume.
type version [][]byte

func randomVersion(mebibytes ...int) (v version) {
	for _, n := range mebibytes {
		b := make([]byte, n*mib)
		for at := 0; at < len(b); at += mib / 2 {
			rand.Read(b[at : at+8192])
		}
		v = append(v, b)
	}
	return v
}

func (v version) equal(o version) bool { return slices.EqualFunc(v, o, bytes.Equal) }

// connect opens a session from some disks to a copy.
func connect(
	t *testing.T, c Copy, seed func(string) *os.File, disks ...runtime.DiskReader,
) (*blockcopy.Sender, *Writer, error) {
	from := blockcopy.NewSender(disks...)
	t.Cleanup(func() { from.Close() })
	var described []DiskInfo
	for i, size := range from.Sizes() {
		described = append(described, DiskInfo{Volume: volumes[i], Size: size})
	}
	w, err := c.Open(t.Context(), described, seed)
	if err != nil {
		return nil, nil, err
	}
	t.Cleanup(func() { w.Close() })
	var checksums bytes.Buffer
	return from, w, errors.Join(w.Checksums(t.Context(), &checksums), from.Learn(&checksums))
}

// send syncs a version in a new session. It reports how many bytes were sent, and whether the sync was confirmed.
func send(t *testing.T, c Copy, v version, seed func(string) *os.File) (sent int64, committed bool, err error) {
	var disks []runtime.DiskReader
	for _, b := range v {
		name := filepath.Join(t.TempDir(), "image")
		must(t, os.WriteFile(name, b, 0o600))
		d, err := blockcopy.OpenFile(name)
		must(t, err)
		disks = append(disks, d)
	}
	from, w, err := connect(t, c, seed, disks...)
	if err != nil {
		return 0, false, err
	}
	defer w.images.Close() // and nothing else, like a crash
	var pass bytes.Buffer
	sent, err = from.Send(t.Context(), &pass, true)
	must(t, err)
	if err = w.Receive(t.Context(), &pass); err == nil {
		err = w.Commit(time.Now(), "")
	}
	if err != nil {
		return sent, false, err
	}
	return sent, true, w.Apply()
}

func mustSend(t *testing.T, c Copy, v version) {
	t.Helper()
	_, _, err := send(t, c, v, noSeed)
	must(t, err)
}

// release returns what a takeover would get. It cuts off the zeros of an image that was grown for a later sync.
func release(t *testing.T, c Copy) (v version) {
	t.Helper()
	disks, err := c.Release()
	must(t, err)
	for _, d := range slices.Backward(disks) {
		b, err := os.ReadFile(c.Image(d.Volume))
		must(t, err)
		v = append(v, b[:d.Size])
	}
	return v
}

// crashAt returns a copy whose n-th step fails, and every later one. crashed names that step afterwards.
func crashAt(c Copy, n int, crashed *string) Copy {
	c.failpoint = func(step string) error {
		if n--; n == -1 {
			*crashed = step
		}
		if n < 0 {
			return errors.New("crash")
		}
		return nil
	}
	return c
}

func TestCrashAtEveryStepLeavesOneSync(t *testing.T) {
	old := randomVersion(2, 1)
	for name, next := range map[string]version{"same sizes": randomVersion(2, 1), "resized": randomVersion(1, 2)} {
		seen := map[string]bool{}
		for n, crashed := 0, "start"; crashed != ""; n++ {
			c := newCopy(t, t.TempDir())
			mustSend(t, c, old)
			crashed = ""
			_, committed, _ := send(t, crashAt(c, n, &crashed), next, noSeed)
			seen[crashed] = true
			if st, err := c.Status(); !st.Complete {
				t.Fatalf("%s: the copy is incomplete after a crash at %q: %v", name, crashed, err)
			}
			_, _, _ = crashAt(c, n%3, new(string)).recover() // the replay crashes too
			want := old
			if committed || crashed == "journal committed" {
				want = next
			}
			if got := release(t, c); !got.equal(want) {
				t.Fatalf("%s: step %d, %q: the copy is the old sync: %t, the new one: %t", name, n, crashed,
					got.equal(old), got.equal(next))
			}
		}
		if len(seen) != 7 {
			t.Errorf("%s: the crashes were at %v", name, seen)
		}
	}
}

func TestInterruptedFirstSyncIsNoCopy(t *testing.T) {
	v := randomVersion(1, 1)
	for n := 0; ; n++ {
		c, crashed := newCopy(t, t.TempDir()), ""
		full, committed, _ := send(t, crashAt(c, n, &crashed), v, noSeed)
		if committed {
			return
		}
		if got := release(t, c); got != nil {
			t.Fatalf("a crash at %q left a copy", crashed)
		}
		if rest, _, err := send(t, c, v, noSeed); err != nil || rest >= full || !release(t, c).equal(v) {
			t.Fatalf("after a crash at %q, the next sync sent %d of %d bytes: %v", crashed, rest, full, err)
		}
	}
}

func TestSeedSparesTheEqualBlocks(t *testing.T) {
	c, v, name := newCopy(t, t.TempDir()), randomVersion(2), filepath.Join(t.TempDir(), "orphan")
	orphan := append(bytes.Clone(v[0]), randomVersion(1)[0]...)
	orphan[0]++
	orphan[mib/4] = 1 // where the new version has zeros
	must(t, os.WriteFile(name, orphan, 0o600))
	sent, _, err := send(t, c, v, func(string) *os.File { f, _ := os.Open(name); return f })
	must(t, err)
	if now, _ := os.ReadFile(name); sent != 32<<10 || !release(t, c).equal(v) || !bytes.Equal(now, orphan) {
		t.Errorf("%d bytes were sent; the copy or the seed may be wrong", sent)
	}
}

func TestDamagedCopyIsIncomplete(t *testing.T) {
	for name, damage := range map[string]func(Copy) error{
		"deleted image":   func(c Copy) error { return os.Remove(c.Image(volumes[1])) },
		"truncated image": func(c Copy) error { return os.Truncate(c.Image(""), 0) },
		"damaged state":   func(c Copy) error { return os.WriteFile(c.path(stateFile), []byte("{"), 0o600) },
	} {
		c, v := newCopy(t, t.TempDir()), randomVersion(1, 1)
		mustSend(t, c, v)
		must(t, damage(c))
		if st, err := c.Status(); err != nil || st.Complete || release(t, c) != nil {
			t.Errorf("%s: got %+v, %v", name, st, err)
		}
		if mustSend(t, c, v); !release(t, c).equal(v) {
			t.Errorf("%s: the next sync did not repair the copy", name)
		}
	}
}

func TestBadStreamChangesNothing(t *testing.T) {
	old := randomVersion(1)
	record := func(offset byte) string {
		return "\x01\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00" + string(offset) + "\x00\x00x"
	}
	for _, stream := range []string{record(0), record(0) + record(0x10), record(0) + "\x09" + record(0)[1:]} {
		c := newCopy(t, t.TempDir())
		mustSend(t, c, old)
		w, err := c.Open(t.Context(), []DiskInfo{{Size: mib}}, noSeed)
		must(t, err)
		if err := w.Receive(t.Context(), io.LimitReader(bytes.NewBufferString(stream), 100)); err == nil {
			t.Errorf("%q was accepted", stream)
		}
		if must(t, w.Close()); !release(t, c).equal(old) {
			t.Errorf("%q changed the copy", stream)
		}
	}
}

func TestReleaseContinuesAfterACrash(t *testing.T) {
	c := newCopy(t, t.TempDir())
	mustSend(t, c, randomVersion(1, 1))
	for _, want := range []string{"[data.1 ]", "[]"} {
		disks, err := c.Release()
		must(t, err)
		var left []string
		for _, d := range disks {
			left = append(left, d.Volume)
		}
		if fmt.Sprint(left) != want || len(left) == 0 {
			t.Fatalf("the images %q are left, want %s", left, want)
		}
		must(t, os.Remove(c.Image(left[0])))
	}
}

// The fixture is a copy whose host died after the commit of a sync, so that the journal must be replayed.
func TestFixtureStandby(t *testing.T) {
	image := func(text string) []byte { return bytes.Repeat([]byte(text), mib/len(text)) }
	formattest.Fixture(t, "standby", func(dir string) {
		c := newCopy(t, dir)
		mustSend(t, c, version{image("old."), image("same")})
		c.failpoint = func(step string) error {
			return map[string]error{"journal committed": errors.New("crash")}[step]
		}
		_, _, _ = send(t, c, version{image("new."), image("same")}, noSeed)
		_, err := os.Stat(c.path(journalFile))
		must(t, err)
	}, func(t *testing.T, dir string) any {
		c := Copy{Dir: filepath.Join(dir, "101"), Disks: disksOf{thin}}
		var label string
		_, unlabeled := c.Label(&label)
		st, err := c.Status()
		must(t, errors.Join(err, unlabeled, formatversion.Standby.CheckDir(c.Dir)))
		if !release(t, c).equal(version{image("new."), image("same")}) {
			t.Error("the images are not those of the last sync")
		}
		_, err = os.Stat(c.path(formatversion.Standby.File()))
		must(t, err)
		return []any{label, st.Complete, st.SyncedAt.UTC()}
	})
}
