package migrate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// store is the Cache of one host.
type store struct {
	a   *agent
	dir string
}

func (s store) stashPath(id int) string { return filepath.Join(s.dir, fmt.Sprint(id)) }

func (s store) Cache(ctx context.Context, id int) (bool, error) {
	if os.Rename(s.a.images()[0], s.stashPath(id)) != nil {
		return false, nil
	}
	_ = os.Rename(s.a.SavedDir(id), s.stashPath(id)+".saved")
	return true, s.a.Destroy(ctx, id)
}

func (s store) Uncache(id int) error {
	_ = os.Rename(s.stashPath(id)+".saved", s.a.SavedDir(id))
	_ = os.Rename(s.stashPath(id), s.a.images()[0])
	return nil
}

func (s store) hasCopy() bool {
	_, err := os.Stat(s.stashPath(ctid))
	return err == nil
}

// trip is a world whose container migrates back and forth.
type trip struct {
	*run
	caches   map[string]store
	stashes  map[string]string
	contents []byte // of the layer
	legs     int
	borrow   func(context.Context, int, []string) (func() error, error) // nil: the target is no standby
}

func newTrip(t *testing.T) *trip {
	tr := &trip{
		run: newRun(t, cluster.ModeLive), caches: map[string]store{},
		stashes: map[string]string{},
	}
	for host, a := range tr.agents {
		tr.stashes[host] = t.TempDir()
		tr.caches[host] = store{a, tr.stashes[host]}
	}
	tr.contents = bytes.Repeat([]byte("x"), 1_000_000)
	tr.write("a", 0, "")
	return tr
}

// write changes the layer of the container on the host that has it.
func (tr *trip) write(host string, offset int, text string) {
	copy(tr.contents[offset:], text)
	if err := os.WriteFile(tr.layer(host), tr.contents, 0o600); err != nil {
		tr.t.Fatal(err)
	}
}

func (tr *trip) layer(host string) string { return tr.agents[host].images()[0] }

// migrate runs the current operation over connections that wrap returns.
func (tr *trip) migrate(from, to string, wrap func(net.Conn, int) net.Conn) error {
	ctx := testContext(tr.t)
	target := tr.target(tr.agents[to])
	target.Name, target.Dir, target.Cache = to, tr.dirs[to], tr.caches[to]
	if tr.borrow != nil {
		target.Borrow, target.Coordinator = tr.borrow, withStandby{target.Coordinator}
	}
	source := tr.source(tr.agents[from])
	source.Dir, source.Cache = tr.dirs[from], tr.caches[from]
	busy := make(chan struct{}, 1)
	dials := 0
	source.Dial = func(context.Context, string) (io.ReadWriteCloser, error) {
		ours, theirs := connect(tr.t)
		dials++
		if wrap != nil {
			ours = wrap(ours, dials)
		}
		go func() {
			busy <- struct{}{}
			defer func() { <-busy }()
			_ = target.Serve(ctx, theirs, from, func(string) error { return nil })
		}()
		return ours, nil
	}
	err := source.Run(ctx, tr.state.ActiveMigration(ctid), spec())
	busy <- struct{}{} // wait for the target too
	return err
}

// begin records another migration in the state.
func (tr *trip) begin(from, to string) {
	tr.t.Helper()
	tr.legs++
	tr.must(state.BeginMigration{Operation: cluster.Operation{
		ID: fmt.Sprint("again", tr.legs), Kind: cluster.OpMigrate, Container: ctid,
		Generation: tr.container().Generation,
		From:       from, Migration: cluster.Migration{To: to, Mode: cluster.ModeLive},
		Started: time.Unix(int64(10+tr.legs), 0),
	}})
}

func (tr *trip) bytes() int64 { return tr.state.LastMove(ctid).Bytes }

// A return sends only what has changed, and consumes the cache entry.
func TestQuickReturn(t *testing.T) {
	tr := newTrip(t)
	if err := tr.migrate("a", "b", nil); err != nil {
		t.Fatal(err)
	}
	first := tr.bytes()
	if !tr.caches["a"].hasCopy() {
		t.Fatal("a has cached nothing")
	}
	tr.write("b", 140_000, "changed there")
	tr.begin("b", "a")
	if err := tr.migrate("b", "a", nil); err != nil {
		t.Fatal(err)
	}
	if back := tr.bytes(); back > first*15/100 {
		t.Errorf("coming back took %d bytes, going %d", back, first)
	}
	if tr.caches["a"].hasCopy() {
		t.Error("the layer is still cached after the return")
	}
	if c := tr.copies["a"]; c.memory != "counter=42" {
		t.Errorf("the copy is %+v", c)
	}
	tr.check()
}

// A volume is copied like the layer: in full at first, and only its changes on a return.
func TestVolumeIsMigrated(t *testing.T) {
	tr := newTrip(t)
	if err := tr.migrate("a", "b", nil); err != nil {
		t.Fatal(err)
	}
	tr.must(state.AddVolume{Volume: cluster.Volume{Name: "data", Source: "data.1"}})
	tr.must(state.SetContainer{ID: ctid, MountAdd: []cluster.Mount{{Volume: "data", Path: "/srv"}}})
	file := func(host string) string { return tr.agents[host].images("data.1")[1] }
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(file("a"), "whatever lay there")
	for leg, to := range []string{"a", "b", "a"} {
		from := map[string]string{"a": "b", "b": "a"}[to]
		want := strings.Repeat("0123456789abcdef", 1<<16) + fmt.Sprint(leg)
		write(file(from), want)
		tr.begin(from, to)
		if err := tr.migrate(from, to, nil); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(file(to)); string(got) != want || tr.state.Volume("data").Host != to {
			t.Errorf("the volume on %s differs from its source: %v", to, err)
		}
		if n := tr.bytes(); (leg == 0) != (n > 1<<20) {
			t.Errorf("migration %d sent %d bytes", leg, n)
		}
	}

	// A migration that fails at the last moment loses nothing, and the next one sends the later writes.
	tr.hook = func(at Failpoint, _ string) error {
		if at == FailpointTargetHeld {
			return errors.New("a fault")
		}
		return nil
	}
	tr.begin("a", "b")
	if err := tr.migrate("a", "b", nil); err == nil || tr.state.Volume("data").Host != "a" {
		t.Fatalf("the volume is on %s: %v", tr.state.Volume("data").Host, err)
	}
	write(file("a"), "after the fault")
	tr.hook = nil
	tr.begin("a", "b")
	if err := tr.migrate("a", "b", nil); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(file("b")); string(got) != "after the fault" {
		t.Errorf("the volume has %q: %v", got, err)
	}
}

func (tr *trip) check() {
	tr.t.Helper()
	if got, err := os.ReadFile(tr.layer(tr.container().Host)); !bytes.Equal(got, tr.contents) {
		tr.t.Errorf("the layer differs from what was written: %v", err)
	}
	if len(tr.violations) > 0 {
		tr.t.Error(tr.violations)
	}
}

// Blocks that were changed in a cached layer are sent again.
func TestCachedLayerIsNotTrusted(t *testing.T) {
	tr := newTrip(t)
	if err := tr.migrate("a", "b", nil); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(tr.stashes["a"], fmt.Sprint(ctid)), []byte("forged"), 0o600); err != nil {
		t.Fatal(err)
	}
	tr.begin("b", "a")
	if err := tr.migrate("b", "a", nil); err != nil {
		t.Fatal(err)
	}
	tr.check()
}

// breakingConn fails after a number of bytes.
type breakingConn struct {
	net.Conn
	left int
}

func (c *breakingConn) Write(p []byte) (int, error) {
	if len(p) > c.left {
		n, _ := c.Conn.Write(p[:c.left])
		c.left = 0
		c.Close()
		return n, errors.New("cable cut")
	}
	c.left -= len(p)
	return c.Conn.Write(p)
}

// A connection that breaks during the disk copy is redialed, and received blocks are not sent again.
func TestDiskCopySurvivesBrokenConnection(t *testing.T) {
	tr := newTrip(t)
	tr.contents = bytes.Repeat(tr.contents, 4) // each broken connection carries one whole record of 1 MiB
	if err := os.WriteFile(tr.layer("a"), tr.contents, 0o600); err != nil {
		t.Fatal(err)
	}
	err := tr.migrate("a", "b", func(c net.Conn, dial int) net.Conn {
		if dial < 4 {
			return &breakingConn{c, 1_200_000}
		}
		return c
	})
	if err != nil {
		t.Fatal(err)
	}
	if n := tr.bytes(); n > 6_000_000 {
		t.Errorf("%d bytes were sent for a layer of 4,000,000", n)
	}
	tr.check()
}

// After a failed migration, the next one reuses the received blocks.
func TestRetryReusesReceivedBlocks(t *testing.T) {
	tr := newTrip(t)
	tr.hook = func(at Failpoint, op string) error {
		if at == FailpointSourcePrepare && op == operation {
			return errors.New("no")
		}
		return nil
	}
	if err := tr.migrate("a", "b", nil); err == nil {
		t.Fatal("the migration did not fail")
	}
	if !tr.caches["b"].hasCopy() {
		t.Fatal("b has cached nothing")
	}
	tr.begin("a", "b")
	if err := tr.migrate("a", "b", nil); err != nil {
		t.Fatal(err)
	}
	if n := tr.bytes(); n > 100_000 {
		t.Errorf("%d bytes were sent again", n)
	}
	tr.check()
}

// A snapshot that the target still has is not sent again, unless it was changed on either host.
func TestCachedSnapshots(t *testing.T) {
	const size = 300_000
	text := func(c string) []byte { return bytes.Repeat([]byte(c), size) }
	forge := func(file string) error {
		info, err := os.Stat(file)
		time.Sleep(20 * time.Millisecond) // change times have the resolution of a clock tick
		return errors.Join(err, os.WriteFile(file, text("!"), 0o600), os.Chtimes(file, time.Time{}, info.ModTime()))
	}
	for name, tt := range map[string]struct {
		change func(cached, current string) error
		sent   int64 // snapshots
		want   []byte
	}{
		"unchanged": {func(_, _ string) error { return nil }, 0, text("1")},
		"damaged":   {func(cached, _ string) error { return forge(cached) }, 1, text("1")},
		"replaced":  {func(_, current string) error { return os.WriteFile(current, text("3"), 0o600) }, 1, text("3")},
		"deleted":   {func(_, current string) error { return os.RemoveAll(filepath.Dir(current)) }, 0, nil},
	} {
		t.Run(name, func(t *testing.T) {
			tr := newTrip(t)
			file := func(saved, name string) string { return filepath.Join(saved, "snapshots", name, "layer.img") }
			for _, name := range []string{"1", "2"} {
				path := file(tr.agents["a"].SavedDir(ctid), name)
				err := os.MkdirAll(filepath.Dir(path), 0o700)
				past := time.Now().Add(-time.Hour)
				err = errors.Join(err, os.WriteFile(path, text(name), 0o600), os.Chtimes(path, past, past))
				if err != nil {
					t.Fatal(err)
				}
			}
			if err := tr.migrate("a", "b", nil); err != nil {
				t.Fatal(err)
			}
			cached := file(tr.caches["a"].stashPath(ctid)+".saved", "1")
			err := tt.change(cached, file(tr.agents["b"].SavedDir(ctid), "1"))
			tr.begin("b", "a")
			if err := errors.Join(err, tr.migrate("b", "a", nil)); err != nil {
				t.Fatal(err)
			}
			saved := tr.agents["a"].SavedDir(ctid)
			first, _ := os.ReadFile(file(saved, "1"))
			second, _ := os.ReadFile(file(saved, "2"))
			if !bytes.Equal(first, tt.want) || !bytes.Equal(second, text("2")) || tr.bytes()/size != tt.sent {
				t.Errorf("the snapshots have %.1q and %.1q after %d bytes", first, second, tr.bytes())
			}
		})
	}
}

// The standby copy is taken after the memory rounds. A failure at any step gives it back only as a consistent image.
func TestBorrowedStandbyCopy(t *testing.T) {
	given := map[Failpoint]bool{}
	for _, point := range Failpoints() {
		tr := newTrip(t)
		old := bytes.Clone(tr.contents)
		tr.write("a", 500_000, "after the last sync")
		var passed []Failpoint
		var mu sync.Mutex
		tr.hook = func(at Failpoint, _ string) error {
			mu.Lock()
			defer mu.Unlock()
			passed = append(passed, at)
			if at == FailpointSourceFreeze {
				tr.write("a", 0, "between two passes")
			}
			if at == point {
				return errors.New("a fault")
			}
			return nil
		}
		tr.borrow = func(context.Context, int, []string) (func() error, error) {
			mu.Lock()
			defer mu.Unlock()
			if !slices.Contains(passed, FailpointSourceMemory) {
				t.Errorf("%s: the copy is taken before the memory is sent", point)
			}
			return func() error {
				given[point] = true
				got, err := os.ReadFile(tr.caches["b"].stashPath(ctid))
				if !bytes.Equal(got, old) && !bytes.Equal(got, tr.contents) {
					t.Errorf("%s: the copy is neither the old nor the new one: %v", point, err)
				}
				return nil
			}, os.WriteFile(tr.layer("b"), old, 0o600)
		}
		_ = tr.migrate("a", "b", nil)
		if tr.container().Host == "b" {
			tr.check()
			if given[point] {
				t.Errorf("%s: the disks of a committed migration were given back", point)
			}
		}
	}
	for _, point := range []Failpoint{
		FailpointTargetDisks, FailpointSourceCopy, FailpointSourceFreeze, FailpointTargetDelta,
		FailpointTargetHeld,
	} {
		if !given[point] {
			t.Errorf("%s: the copy was not given back", point)
		}
	}
}

// withStandby shows the container with its standby on b.
type withStandby struct{ Coordinator }

func (c withStandby) Read(ctx context.Context, id string) (*cluster.Operation, *cluster.Container, error) {
	op, ct, err := c.Coordinator.Read(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	protected := *ct
	protected.HA.Standby = "b"
	return op, &protected, nil
}
