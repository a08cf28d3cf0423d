package ceph

import (
	"bytes"
	"crypto/rand"
	"flag"
	"fmt"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/pooltest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var source = flag.String("ceph.source", "", "USER@POOL of a Ceph that the tests may use")

// newPool sets up a storage pool of a new cluster.
func newPool(t *testing.T) *Pool {
	if *source == "" {
		t.Skip("only TestCeph in agent/e2e runs this")
	}
	p := New(pool.Definition{Name: "test", ID: "1", Source: *source, Cluster: rand.Text(), Shared: true}).(*Pool)
	testenv.Must(t, p.SetUp(t.Context()))
	return p
}

func TestConformance(t *testing.T) {
	p := newPool(t)
	other := newPool(t) // of another cluster
	testenv.Must(t, other.Create(t.Context(), "a", 1<<20, false))
	pooltest.Run(t, pooltest.Subject{Pool: p})
	testenv.Must(t, p.TearDown(t.Context()), other.Exists(t.Context(), "a"))
	if other.TearDown(t.Context()) == nil {
		t.Error("a storage pool with a disk was removed")
	}
	testenv.Must(t, other.Remove(t.Context(), "a"), other.TearDown(t.Context()))
}

// Each step clones the disk and removes the former one, as a migration does.
func TestChainsAreBounded(t *testing.T) {
	p := newPool(t)
	ctx := t.Context()
	data := bytes.Repeat([]byte("data"), 1<<10)
	testenv.Must(t, p.Create(ctx, "0", 8<<20, false))
	d, err := p.Open(ctx, "0", true)
	testenv.Must(t, err)
	_, err = d.Write(data)
	testenv.Must(t, err, d.Sync(), d.Close())
	ancestors := func() (n int) {
		var trash []struct{ Name string }
		testenv.Must(t, p.query(ctx, &trash, "rbd", "trash", "ls", "--all", p.pool))
		for _, image := range trash {
			if bytes.HasPrefix([]byte(image.Name), []byte(p.prefix)) {
				n++
			}
		}
		return n
	}

	last := 0
	migrate := func(times int) {
		for range times {
			last++
			testenv.Must(t, p.HandOver(ctx, fmt.Sprint(last-1), fmt.Sprint(last)), p.Remove(ctx, fmt.Sprint(last-1)))
		}
	}
	check := func(when string, wantAncestors int, wantPin bool) {
		t.Helper()
		testenv.Must(t, p.Shorten(ctx, ""))
		names, err := p.names(ctx)
		testenv.Must(t, err)
		pinned := slices.Contains(names, fmt.Sprint(p.prefix, handoverDepth, pinSuffix))
		d, err := p.Open(ctx, fmt.Sprint(last), false)
		testenv.Must(t, err)
		got := make([]byte, len(data))
		_, err = d.Read(got)
		testenv.Must(t, err, d.Close())
		if n := ancestors(); n != wantAncestors || pinned != wantPin || !bytes.Equal(got, data) {
			t.Fatalf("%s, the pool keeps %d former disks (pinned: %v), and the disk has %.8q", when, n, pinned, got)
		}
	}

	migrate(handoverDepth)
	check("while a disk from before the flattening exists", handoverDepth+1, true)
	migrate(1)
	check("after that", 2, false)
	migrate(maxDepth - 3) // the base is one of the ancestors
	check("after clones that were faster than the flattening", 0, false)
	testenv.Must(t, p.Remove(ctx, fmt.Sprint(last)), p.TearDown(ctx))
}

// The former owner of a container can read its disks as orphans.
func TestFencedDiskIsMappedAgain(t *testing.T) {
	p := newPool(t)
	ctx := t.Context()
	data := bytes.Repeat([]byte("data"), 1<<10)
	testenv.Must(t, p.Create(ctx, "a", 8<<20, false))
	d, err := p.Open(ctx, "a", true)
	testenv.Must(t, err)
	_, err = d.Write(data)
	testenv.Must(t, err, d.Sync(), p.Fence(ctx, "a"))
	for i := 0; err == nil; i++ { // the servers learn of the blocklist a little later
		if i == 1000 {
			t.Fatal("the fenced disk still takes writes")
		}
		if _, err = d.WriteAt(data, 0); err == nil {
			err = d.Sync()
		}
	}
	d.Close()

	d, err = p.Open(ctx, "a", false)
	testenv.Must(t, err)
	got := make([]byte, len(data))
	_, err = d.Read(got)
	if testenv.Must(t, err, d.Close()); !bytes.Equal(got, data) {
		t.Errorf("the disk has %.8q", got)
	}
	testenv.Must(t, p.Remove(ctx, "a"), p.TearDown(ctx))
}
