package scan

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestDatabasesAreFoundWithoutSideEffects(t *testing.T) {
	testenv.NeedRoot(t)
	dir, pid := t.TempDir(), os.Getpid()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	accessed := time.Now().Add(-72 * time.Hour).Truncate(time.Second)
	open := func(name, start string, size, flags int) *os.File {
		path := filepath.Join(dir, name)
		check(os.WriteFile(path, append([]byte(start), make([]byte, size-len(start))...), 0o600))
		f, err := os.OpenFile(path, flags, 0)
		check(err)
		t.Cleanup(func() { f.Close() })
		return f
	}
	lock := func(f *os.File, start, length int64) {
		check(unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Start: start, Len: length}))
	}
	const asSQLite = os.O_RDWR | unix.O_NOFOLLOW

	idle := open("idle", sqliteHeader, 4096, os.O_RDONLY)
	check(os.Chtimes(idle.Name(), accessed, time.Now()))
	mapped := open("mapped", sqliteHeader, 4096, os.O_RDONLY)
	memory, err := unix.Mmap(int(mapped.Fd()), 0, 4096, unix.PROT_READ, unix.MAP_SHARED)
	check(err)
	defer func() { check(unix.Munmap(memory)) }()
	check(mapped.Close())
	lock(open("encrypted", "noise", 4096, asSQLite), sqliteLockStart+2, 510)
	open("new.db", "", 0, asSQLite)

	open("other.db", "something else", 4096, asSQLite)
	open("empty.db", "", 0, os.O_RDWR)
	lock(open("lockfile.db", "", 0, asSQLite), 0, 0)
	check(open("closed", sqliteHeader, 4096, os.O_RDONLY).Close())
	check(os.Remove(open("temporary", sqliteHeader, 4096, asSQLite).Name()))
	leased := open("leased", "", 4096, os.O_RDWR)
	_, err = unix.FcntlInt(leased.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	check(err)

	var names []string
	found, err := Recheck(runtime.ScanRequest{Init: pid, PIDs: []int{pid}}, nil, nil)
	check(err)
	for _, p := range found.Processes {
		for _, d := range p.Databases {
			names = append(names, filepath.Base(d.Path))
		}
	}
	slices.Sort(names)
	if want := []string{"encrypted", "idle", "mapped", "new.db"}; !slices.Equal(names, want) {
		t.Errorf("found %q, want %q", names, want)
	}
	var st unix.Stat_t
	check(unix.Stat(idle.Name(), &st))
	if st.Atim.Sec != accessed.Unix() {
		t.Error("the scan changed the access time")
	}
	if lease, err := unix.FcntlInt(leased.Fd(), unix.F_GETLEASE, 0); lease != unix.F_WRLCK {
		t.Errorf("the scan broke a lease: it is %d, %v", lease, err)
	}
}

func TestAServicesBindMountCountsAsItsSource(t *testing.T) {
	f := databaseFinder{initMounts: []proc.Mount{
		{Info: &mountinfo.Info{Minor: 50, Root: "/srv", Mountpoint: "/mnt"}},
		{Info: &mountinfo.Info{Minor: 50, Root: "/", Mountpoint: "/"}},
		{Info: &mountinfo.Info{Major: 8, Root: "/volumes/a", Mountpoint: "/a"}},
		{Info: &mountinfo.Info{Major: 8, Root: "/volumes/ab", Mountpoint: "/ab"}},
	}}
	for want, m := range map[string]*mountinfo.Info{
		"/":   {Minor: 50, Root: "/srv/private"},
		"/a":  {Major: 8, Root: "/volumes/a"},
		"/ab": {Major: 8, Root: "/volumes/ab/data"},
		"":    {Minor: 51, Root: "/"},
	} {
		if got := f.mountPoint(m); got != want {
			t.Errorf("%+v is on %q, want %q", m, got, want)
		}
	}
}
