package migrate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// store is the LayerStore of one host.
type store struct {
	a   *agent
	dir string
}

func (s store) stashPath(id int) string { return filepath.Join(s.dir, fmt.Sprint(id)) }

func (s store) Stash(ctx context.Context, id int, _ []string) (int64, error) {
	layer := s.a.images()[0]
	info, err := os.Stat(layer)
	if err := errors.Join(err, os.Rename(layer, s.stashPath(id))); err != nil {
		return 0, err
	}
	return info.Size(), s.a.Destroy(ctx, id)
}

func (s store) Unstash(id int) error { return os.Rename(s.stashPath(id), s.a.images()[0]) }

func (s store) DropStashed(id int) error { return os.RemoveAll(s.stashPath(id)) }

// trip is a world whose container migrates back and forth.
type trip struct {
	*run
	caches   map[string]*LayerCache
	stashes  map[string]string
	contents []byte // of the layer
	legs     int
}

func newTrip(t *testing.T) *trip {
	tr := &trip{
		run: newRun(t, cluster.ModeLive), caches: map[string]*LayerCache{},
		stashes: map[string]string{},
	}
	for host, a := range tr.agents {
		tr.stashes[host] = t.TempDir()
		tr.caches[host] = &LayerCache{
			Store: store{a, tr.stashes[host]}, TTL: time.Hour, MaxBytes: 1 << 30, Log: slog.New(slog.DiscardHandler),
		}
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
	if kept := tr.caches["a"].List(); len(kept) != 1 || kept[0].Container != ctid || kept[0].Disk < 1_000_000 {
		t.Fatalf("cached on a: %+v", kept)
	}
	tr.write("b", 140_000, "changed there")
	tr.begin("b", "a")
	if err := tr.migrate("b", "a", nil); err != nil {
		t.Fatal(err)
	}
	if back := tr.bytes(); back > first*15/100 {
		t.Errorf("coming back took %d bytes, going %d", back, first)
	}
	if entries, _ := os.ReadDir(tr.stashes["a"]); len(entries) != 0 || len(tr.caches["a"].List()) != 0 {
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
	if len(tr.caches["b"].List()) != 1 {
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

// newCache returns a cache of 100,000 bytes. Park adds a layer and reports whether it was cached.
func newCache(t *testing.T, dir string) (s *LayerCache, park func(id, size int) bool) {
	w := newWorld(t)
	s = &LayerCache{
		Store: store{w.newAgent("a"), dir}, TTL: time.Minute, MaxBytes: 100_000, Log: slog.New(slog.DiscardHandler),
	}
	return s, func(id int, size int) bool {
		err := os.WriteFile(s.Store.(store).a.images()[0], make([]byte, size), 0o600)
		_, parkErr := s.put(context.Background(), id, nil)
		if err := errors.Join(err, parkErr); err != nil {
			t.Fatal(err)
		}
		_, cached := s.entries[id]
		return cached
	}
}

func TestEvictFor(t *testing.T) {
	for _, tt := range []struct {
		name         string
		needs, frees int // in layers: needed by container 102, and freed by an eviction
		left         []int
		fits         bool
	}{
		{"its own entry frees enough", 1, 1, []int{102, 104, 106}, true},
		{"the oldest is evicted", 2, 1, []int{102, 106}, true},
		{"no useless eviction", 4, 1, []int{102, 104, 106}, false},
		{"a deletion frees nothing yet", 2, 0, []int{102}, false},
	} {
		s, park := newCache(t, t.TempDir())
		for _, id := range []int{102, 104, 106} {
			park(id, 20_000)
		}
		found := s.EvictFor(102, func(free []CachedLayer) []Blocker {
			if len(free)+tt.frees*(3-len(s.List())) < tt.needs {
				return []Blocker{{What: "disk full"}}
			}
			return nil
		})
		if left := slices.Sorted(maps.Keys(s.entries)); !slices.Equal(left, tt.left) || (len(found) == 0) != tt.fits {
			t.Errorf("%s: cached %v, blockers %v", tt.name, left, found)
		}
	}
}

func TestLayerCacheLimits(t *testing.T) {
	dir := t.TempDir()
	s, park := newCache(t, dir)
	if park(101, 200_000) {
		t.Error("a layer larger than the cache was cached")
	}
	if !park(102, 60_000) || !park(103, 60_000) {
		t.Error("a small layer was not cached")
	}
	if kept := s.List(); len(kept) != 1 || kept[0].Container != 103 || kept[0].Disk != 60_000 {
		t.Errorf("the cache exceeds its limit, or the newest entry was evicted: %+v", kept)
	}
	if err := s.prune(time.Now().Add(59*time.Second), func(int) bool { return true }); err != nil ||
		len(s.List()) != 1 {
		t.Errorf("pruned too early: %v", err)
	}
	if err := s.prune(time.Now().Add(61*time.Second), func(int) bool { return true }); err != nil ||
		len(s.List()) != 0 {
		t.Errorf("kept too long: %v", err)
	}
	park(104, 1000)
	if err := s.prune(time.Now(), func(int) bool { return false }); err != nil {
		t.Error(err)
	}
	if entries, _ := os.ReadDir(dir); len(entries) != 0 {
		t.Errorf("files left in the store: %v", entries)
	}
}
