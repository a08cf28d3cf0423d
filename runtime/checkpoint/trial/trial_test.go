package trial

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/files"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/pages"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestNeedsMemory(t *testing.T) {
	for name, c := range map[string]struct {
		limit, used, available int64
		limitsServices, want   bool
	}{
		"far below its limit":        {limit: 100, used: 50, available: 1000},
		"without a limit":            {used: 50, available: 1000},
		"near its limit":             {limit: 100, used: 90, available: 1000, want: true},
		"a service has a limit":      {limit: 100, used: 50, available: 1000, limitsServices: true, want: true},
		"near its limit, short host": {limit: 100, used: 90, available: 100, limitsServices: true},
	} {
		footprint := runtime.Footprint{Limit: c.limit, Used: c.used}
		if got := needsMemory(footprint, 1, c.limitsServices, c.available); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestOmitPagesKeepsWhatCRIUReads(t *testing.T) {
	page := uint64(os.Getpagesize())
	const address, flags, length, present, headFile = 1, 4, 5, 4, 1
	run := func(first, count uint64) imagefile.Message {
		return slices.Concat(imagefile.VarintField(address, first*page), imagefile.VarintField(flags, present),
			imagefile.VarintField(length, count))
	}
	area := func(first, end, status uint64) imagefile.Message {
		return imagefile.BytesField(memoryAreas, slices.Concat(imagefile.VarintField(areaStart, first*page),
			imagefile.VarintField(areaEnd, end*page), imagefile.VarintField(areaStatus, status)))
	}
	var content []byte
	for _, letter := range "abcde" {
		content = append(content, bytes.Repeat([]byte{byte(letter)}, int(page))...)
	}
	const plain, vdso = 1, 1 | 1<<3
	areas := slices.Concat(area(10, 21, plain), area(21, 22, vdso), area(22, 23, plain))

	for _, name := range []string{"compressed", "uncompressed", "truncated"} {
		dir := t.TempDir()
		m := pages.Map{Path: filepath.Join(dir, "pagemap-7.img")}
		testenv.Must(t, imagefile.Memory.Write(filepath.Join(dir, "mm-7.img"), areas))
		testenv.Must(t, imagefile.Pagemap.Write(m.Path, imagefile.VarintField(headFile, 4), run(10, 2), run(20, 3)))
		testenv.Must(t, os.WriteFile(pages.PlainPath(dir, 4), content, 0o644))
		if name == "compressed" {
			testenv.Must(t, pages.Pack(t.Context(), dir, pages.All))
		}
		if name == "truncated" {
			testenv.Must(t, os.Truncate(pages.PlainPath(dir, 4), int64(len(content)-1)))
			if omitPages(dir) == nil {
				t.Error("truncated pages were accepted")
			}
			continue
		}

		testenv.Must(t, omitPages(dir))
		var left [][3]uint64
		testenv.Must(t, m.Each(func(r pages.Run) error {
			left = append(left, [3]uint64{r.Address / page, r.Count, r.Slot})
			return nil
		}))
		if !slices.Equal(left, [][3]uint64{{21, 1, 0}}) {
			t.Errorf("%s: the runs are %v", name, left)
		}
		if got, _ := os.ReadFile(pages.PlainPath(dir, pages.Compressed)); !bytes.Equal(got, content[3*page:4*page]) {
			t.Errorf("%s: %d bytes are left: %.1q", name, len(got), got)
		}
	}
}

func TestFilesAreFoundThroughBindMounts(t *testing.T) {
	bind := slices.Concat(imagefile.VarintField(mountDevice, 7<<20|1),
		imagefile.BytesField(mountRoot, "/data/db"), imagefile.BytesField(mountPoint, "/srv"))
	all := openFiles{}
	all.add(bind, openFile{path: "/srv/table"})
	all.add(bind, openFile{path: "/srv2/other"})

	volume := &mountinfo.Info{Major: 7, Minor: 1, Root: "/data"}
	if got := all.in(volume); !slices.Equal(got, []openFile{{path: "db/table"}}) {
		t.Errorf("the volume has %v", got)
	}
	if got := all.in(&mountinfo.Info{Major: 7, Minor: 1, Root: "/dat"}); got != nil {
		t.Errorf("another directory has %v", got)
	}
}

func TestStubsReplaceADirectoryThatCannotBeRead(t *testing.T) {
	dir := t.TempDir()
	testenv.NeedRoot(t)
	testenv.Must(t, stubAll(dir, []openFile{
		{path: "a/b/db", mode: unix.S_IFREG | 0o640, size: 1 << 30},
		{path: "a/b", mode: unix.S_IFDIR | 0o1700},
		{path: "a/b"},
		{path: "pipe", mode: unix.S_IFIFO | 0o622},
		{path: "gone/" + files.TempPrefix + "x", mode: unix.S_IFREG | 0o600},
	}, 1000))

	for name, mode := range map[string]uint32{
		"a/b/db": unix.S_IFREG | 0o640, "a/b": unix.S_IFDIR | 0o1700, "pipe": unix.S_IFIFO | 0o622,
		"gone": unix.S_IFDIR | 0o755, "gone/" + files.TempPrefix + "x": 0,
	} {
		var st unix.Stat_t
		_ = unix.Lstat(filepath.Join(dir, name), &st) // a missing file has mode 0
		if st.Mode != mode {
			t.Errorf("%s has mode %o", name, st.Mode)
		}
	}
	var db unix.Stat_t
	testenv.Must(t, unix.Stat(filepath.Join(dir, "a/b/db"), &db))
	if db.Size != 1<<30 || db.Blocks != 0 || db.Uid != 1000 {
		t.Errorf("the stub has %d bytes in %d blocks, and the owner %d", db.Size, db.Blocks, db.Uid)
	}
}
