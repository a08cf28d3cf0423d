package directory

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/pooltest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mounttest"
)

func TestMain(m *testing.M) { os.Exit(mounttest.Run(m.Run)) }

var must = testenv.Must

func define(source string) pool.Definition {
	return pool.Definition{Name: "fast", ID: "1", Kind: pool.KindDir, Source: source, Cluster: "c", Host: "host1"}
}

// mountNew mounts an empty file system until the end of the test.
func mountNew(t *testing.T, kind string) string {
	testenv.NeedRoot(t)
	dir := t.TempDir()
	if kind == "ramfs" {
		must(t, unix.Mount("none", dir, kind, 0, ""))
	} else {
		testenv.NeedPrograms(t, "mkfs."+kind)
		image := filepath.Join(t.TempDir(), "disk")
		must(t, os.WriteFile(image, nil, 0o600), os.Truncate(image, 400*mib))
		must(t, exec.Command("mkfs."+kind, "-q", image).Run(), exec.Command("mount", "-o", "loop", image, dir).Run())
	}
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

func TestConformance(t *testing.T) {
	for kind, want := range map[string]Abilities{
		"ext4":  {Reserves: true, Holes: true, DirectIO: true},
		"xfs":   {Reserves: true, Clones: true, Holes: true, DirectIO: true},
		"ramfs": {},
	} {
		t.Run(kind, func(t *testing.T) {
			dir := mountNew(t, kind)
			if got, err := Try(dir); got != want || err != nil {
				t.Errorf("got %+v (%v), want %+v", got, err, want)
			}
			if kind == "ramfs" { // it reports no free space
				return
			}
			p := New(define(dir))
			must(t, p.SetUp(t.Context()))
			pooltest.Run(t, pooltest.Subject{Pool: p, SetAvailable: func(available bool) {
				if !available {
					must(t, unix.Mount("none", dir, "tmpfs", 0, ""))
					return
				}
				if files, _ := os.ReadDir(dir); len(files) > 0 {
					t.Errorf("the empty mount point has got %v", files)
				}
				must(t, unix.Unmount(dir, 0))
			}})
		})
	}
}

func TestADirectoryBelongsToOnePoolOfOneHost(t *testing.T) {
	data, dir := t.TempDir(), t.TempDir()
	kinds := map[string]pool.Kind{pool.KindDir: New}
	set, err := pool.OpenSet(data, kinds)
	must(t, err)
	d := define(dir)
	must(t, set.SetUp(t.Context(), d), set.SetUp(t.Context(), d), set.Configure([]pool.Definition{d}))
	link := filepath.Join(t.TempDir(), "link")
	must(t, os.Mkdir(filepath.Join(data, "sub"), 0o700), os.Symlink(filepath.Join(data, "sub"), link))
	for want, change := range map[string]func(*pool.Definition){
		"both see":              func(d *pool.Definition) { d.Host = "host2" },
		"already belongs":       func(d *pool.Definition) { d.ID = "2" },
		"another cluster":       func(d *pool.Definition) { d.Cluster = "d" },
		"in the data directory": func(d *pool.Definition) { d.Source = link },
		pool.ErrAbsent.Error():  func(d *pool.Definition) { d.Source += "/missing" },
	} {
		other := d
		change(&other)
		if err := set.SetUp(t.Context(), other); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}

	set, err = pool.OpenSet(data, kinds)
	must(t, err)
	p, err := set.Get("fast")
	must(t, err)
	must(t, p.Create(t.Context(), "a", mib, false))
	if ref, err := set.Find(p.Path("a")); ref != (pool.Ref{Pool: "fast", ID: "a"}) {
		t.Errorf("found %v (%v)", ref, err)
	}
	if set.TearDown(t.Context(), d) == nil {
		t.Error("a pool with a disk was removed")
	}
	must(t, p.Remove(t.Context(), "a"), set.TearDown(t.Context(), d))
	if _, err := p.List(t.Context()); !errors.Is(err, pool.ErrUnavailable) {
		t.Errorf("after its removal: %v", err)
	}
}

func TestOnlyOneOfTwoHostsGetsADirectory(t *testing.T) {
	for range 20 {
		first := define(t.TempDir())
		second := first
		second.Host = "host2"
		var errs [2]error
		var both sync.WaitGroup
		both.Go(func() { errs[0] = New(first).SetUp(t.Context()) })
		both.Go(func() { errs[1] = New(second).SetUp(t.Context()) })
		both.Wait()
		if (errs[0] == nil) == (errs[1] == nil) {
			t.Fatal(errs)
		}
	}
}

func TestSharedDirectory(t *testing.T) {
	shared := func(dir, host string) pool.Definition {
		d := define(dir)
		d.Host = host
		d.Shared = true
		return d
	}
	err := New(shared(mountNew(t, "ext4"), "host1")).SetUp(t.Context())
	if !strings.Contains(fmt.Sprint(err), "clone") {
		t.Errorf("a file system that cannot clone: %v", err)
	}

	dir := mountNew(t, "xfs")
	first, second := shared(dir, "host1"), shared(dir, "host2")
	must(t, New(first).SetUp(t.Context()))
	pooltest.Run(t, pooltest.Subject{Pool: New(shared(dir, ""))})
	if _, err := New(shared(t.TempDir(), "host2")).List(t.Context()); !errors.Is(err, pool.ErrUnavailable) {
		t.Errorf("a host that sees another directory: %v", err)
	}
	must(t, New(first).Create(t.Context(), first.Prefix()+"a", mib, true),
		New(second).Clone(t.Context(), first.Prefix()+"a", second.Prefix()+"b"))
	l, err := New(second).List(t.Context())
	if _, own := l.Disks[second.Prefix()+"b"]; err != nil || !own || len(l.Disks) != 1 || l.Reserves {
		t.Errorf("the second host lists %+v (%v)", l, err)
	}
}
