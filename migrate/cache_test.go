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
	"strings"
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
