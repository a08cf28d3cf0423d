package pages

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var must = testenv.Must

// area is consecutive pages of a process.
type area struct {
	page    uint64
	flags   uint64
	content []byte
}

func zeros(count uint64) []byte { return make([]byte, size(count)) }

func random(count uint64) []byte {
	b := zeros(count)
	rand.Read(b)
	return b
}

// text returns pages that differ from all others, and compress well.
func text(count uint64) []byte {
	b := zeros(count)
	for page := range slices.Chunk(b, int(size(1))) {
		copy(page, strings.Repeat(rand.Text(), 20))
	}
	return b
}

// dump writes the images of processes as CRIU does. The PIDs count from 1.
func dump(t *testing.T, processes ...[]area) (images string) {
	images = filepath.Join(t.TempDir(), "memory")
	must(t, os.Mkdir(images, 0o755))
	for i, areas := range processes {
		entries := []imagefile.Message{imagefile.VarintField(headFile, uint64(i+1))}
		var content []byte
		for _, a := range areas {
			entries = append(entries, slices.Concat(imagefile.VarintField(runAddress, uint64(size(a.page))),
				imagefile.VarintField(runFlags, a.flags|flagPresent),
				imagefile.VarintField(runCount, uint64(len(a.content)/int(size(1))))))
			content = append(content, a.content...)
		}
		must(t, imagefile.Pagemap.Write(filepath.Join(images, fmt.Sprintf("pagemap-%d.img", i+1)), entries...))
		must(t, os.WriteFile(PlainPath(images, uint32(i+1)), content, 0o644))
	}
	return images
}

func onDisk() *Unpacker { return &Unpacker{Available: func() int64 { return 0 }} }

// restore reads the pages of each process as CRIU does, by their numbers.
func restore(ctx context.Context, u *Unpacker, images string) (all []map[uint64]string, _ error) {
	unpacking := u.Start(ctx, images)
	defer unpacking.Close()
	if err := unpacking.Wait(); err != nil {
		return nil, err
	}
	maps, err := Maps(images)
	for _, m := range maps {
		content, unread := os.ReadFile(PlainPath(images, m.File))
		found := map[uint64]string{}
		all = append(all, found)
		err = errors.Join(err, unread, m.Each(func(r Run) error {
			for i := range r.Count {
				found[r.Address/uint64(size(1))+i] = string(content[size(r.Slot+i):size(r.Slot+i+1)])
			}
			return nil
		}))
	}
	return all, err
}

// check fails unless a restore reads exactly the pages of the processes, without their anonymous zero pages.
func check(t *testing.T, u *Unpacker, images string, processes ...[]area) {
	t.Helper()
	all, err := restore(t.Context(), u, images)
	if err != nil {
		t.Error(err)
		return
	}
	for i, areas := range processes {
		for _, a := range areas {
			for n, page := range slices.Collect(slices.Chunk(a.content, int(size(1)))) {
				if a.flags == flagLazy && bytes.Equal(page, zeros(1)) {
					page = nil
				}
				if got := all[i][a.page+uint64(n)]; got != string(page) {
					t.Errorf("page %d of process %d has %d wrong bytes", a.page+uint64(n), i+1, len(got))
					return
				}
			}
		}
	}
}

// files returns the names of the pages files, and the bytes that they take on disk.
func files(t *testing.T, images string) (names string, occupied int64) {
	found, _ := fs.Glob(os.DirFS(images), "pages-*")
	for _, name := range found {
		var st unix.Stat_t
		must(t, unix.Stat(filepath.Join(images, name), &st))
		occupied += st.Blocks * 512
	}
	return strings.Join(found, " "), occupied
}

func TestPack(t *testing.T) {
	heap := area{100, flagLazy, slices.Concat(zeros(3), text(700), zeros(500), text(1), zeros(1), text(9), zeros(40))}
	file := area{5000, 0, slices.Concat(text(2), zeros(30))}
	noise := area{9000, flagLazy, slices.Concat(random(300), zeros(600), random(300), zeros(600))}
	worker := []area{{1, flagLazy, text(60)}}
	workers := slices.Clip(slices.Repeat([][]area{worker}, 5))
	for name, c := range map[string]struct {
		processes [][]area
		limit     int64
		files     string
		pages     uint64 // that they may take on disk
	}{
		"compressible":   {[][]area{{heap, file}}, All, "pages-0.zst", 40},
		"incompressible": {[][]area{{file}, {noise}}, All, "pages-0.zst pages-2.img", 610},
		"over the limit": {[][]area{{heap}, {file}}, size(190), "pages-0.zst pages-1.img", 720},
		"forked":         {[][]area{{heap, file}, {heap}, {heap}}, size(170), "pages-0.zst", 40},
		"only zeros":     {[][]area{{heap}}, None, "pages-0.zst pages-1.img", 720},
		"with workers":   {append(workers, []area{{1, 0, text(340)}}), size(100), "pages-0.zst", 40},
		"with workers, over four times the limit": {
			append(workers, []area{{1, 0, text(341)}}), size(100), "pages-0.zst pages-6.img", 350,
		},
		"without pages": {[][]area{{}, {{1, flagLazy, zeros(5)}}}, All, "pages-0.zst", 1},
	} {
		t.Run(name, func(t *testing.T) {
			images := dump(t, c.processes...)
			must(t, Pack(t.Context(), images, c.limit))
			check(t, onDisk(), images, c.processes...)
			if names, occupied := files(t, images); names != c.files || occupied > size(c.pages) {
				t.Errorf("%s take %d pages, want %s with %d", names, occupied/size(1), c.files, c.pages)
			}
		})
	}
}

func TestPackEndsWithItsContext(t *testing.T) {
	wanted := errors.New("wanted")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(wanted)
	if err := Pack(ctx, dump(t, []area{{1, 0, text(1)}}), All); !errors.Is(err, wanted) {
		t.Errorf("got %v", err)
	}
}

func TestArchiveIsPlainZstd(t *testing.T) {
	content := text(200)
	images := dump(t, []area{{1, 0, content}})
	must(t, Pack(t.Context(), images, All))
	archive, err := os.ReadFile(ArchivePath(images))
	must(t, err)
	decoder, err := zstd.NewReader(nil)
	must(t, err)
	defer decoder.Close()
	if got, err := decoder.DecodeAll(archive, nil); err != nil || !bytes.Equal(got, content) {
		t.Errorf("it holds %d bytes: %v", len(got), err)
	}
}

func TestDamagedArchivesAreRefused(t *testing.T) {
	images := dump(t, []area{{1, 0, text(200)}})
	must(t, Pack(t.Context(), images, All))
	good, err := os.ReadFile(ArchivePath(images))
	must(t, err)
	footer := len(good) - indexFooter
	claim := func(size int64) []byte { return binary.LittleEndian.AppendUint64(good[:footer:footer], uint64(size)) }
	flip := func(at int) []byte { return slices.Concat(good[:at], []byte{^good[at]}, good[at+1:]) }
	for name, archive := range map[string][]byte{
		"empty":           nil,
		"truncated":       good[:len(good)-1],
		"changed content": flip(100),
		"changed index":   flip(footer - 1),
		"too small":       claim(size(199)),
		"too large":       claim(size(201)),
		"huge":            claim(maxArchive),
		"negative":        claim(-1),
	} {
		must(t, os.WriteFile(ArchivePath(images), archive, 0o600))
		if _, err := restore(t.Context(), onDisk(), images); !errors.Is(err, errDamaged) {
			t.Errorf("%s: got %v", name, err)
		}
		if names, _ := files(t, images); names != archiveName {
			t.Errorf("%s: %s are left", name, names)
		}
	}
}

func TestUnpackingIsBounded(t *testing.T) {
	if err := checkDiskSpace(t.TempDir(), 1<<60); !errors.Is(err, runtime.ErrNoRestoreSpace) {
		t.Error("an exbibyte fits on the disk")
	}
	u := &Unpacker{Available: func() int64 { return 100 * memoryShare }}
	if first, second := (&Unpacking{unpacker: u}), (&Unpacking{unpacker: u}); !first.reserveMemory(60) ||
		second.reserveMemory(60) || !second.reserveMemory(30) {
		t.Error("the restores do not share their part of the memory")
	}
}

// Copies share the archive by hard links. One has what a crash during a restore has left.
func TestLinkedCopiesUnpackInMemory(t *testing.T) {
	testenv.NeedRoot(t)
	process := []area{{1, flagLazy, text(300)}}
	original := dump(t, process)
	must(t, Pack(t.Context(), original, All))
	pagemap, err := os.ReadFile(filepath.Join(original, "pagemap-1.img"))
	must(t, err)

	u := &Unpacker{Available: func() int64 { return math.MaxInt64 }}
	crashed := u.Start(t.Context(), original)
	defer crashed.Close()
	must(t, crashed.Wait())
	var in unix.Statfs_t
	if err := unix.Statfs(PlainPath(original, Compressed), &in); err != nil || in.Type != unix.TMPFS_MAGIC {
		t.Errorf("the pages are on a file system of type %#x: %v", in.Type, err)
	}

	copies := []string{original}
	for range 9 {
		images := dump(t)
		must(t, os.Link(ArchivePath(original), ArchivePath(images)))
		must(t, os.WriteFile(filepath.Join(images, "pagemap-1.img"), pagemap, 0o644))
		copies = append(copies, images)
	}
	var all errgroup.Group
	for _, images := range copies {
		all.Go(func() error {
			check(t, u, images, process)
			left, err := filepath.Glob(images + "*")
			if names, _ := files(t, images); names != archiveName || len(left) != 1 {
				t.Errorf("%s and %v are left", names, left)
			}
			return err
		})
	}
	must(t, all.Wait())
}

// Rounds store pages out of order, and leave the files of processes that have exited.
func TestPagesOfRoundsCanBeEditedAndPacked(t *testing.T) {
	low, high := area{100, flagLazy, random(40)}, area{140, flagLazy, random(40)}
	images := dump(t, []area{high, {0, flagLazy, random(40)}, low})
	must(t, os.WriteFile(PlainPath(images, 2), random(1), 0o644))
	must(t, Map{Path: filepath.Join(images, "pagemap-1.img")}.Replace(1, func(add func(Run)) error {
		add(Run{uint64(size(low.page)), 40, 80, flagLazy})
		add(Run{uint64(size(high.page)), 40, 0, flagLazy})
		return nil
	}))

	memory, err := OpenMemory(images, 1)
	must(t, err)
	defer memory.Close()
	_, err = memory.WriteAt([]byte("ab"), size(high.page)-1)
	must(t, err)
	low.content[len(low.content)-1], high.content[0] = 'a', 'b'
	got := random(82)
	_, err = memory.ReadAt(got, size(low.page-1))
	if err != nil || !bytes.Equal(got, slices.Concat(zeros(1), low.content, high.content, zeros(1))) {
		t.Errorf("the memory reads wrongly: %v", err)
	}
	if _, err := memory.WriteAt([]byte("a"), 0); err == nil {
		t.Error("a missing page was written")
	}

	must(t, Pack(t.Context(), images, All))
	check(t, onDisk(), images, []area{low, high})
	if names, _ := files(t, images); strings.Contains(names, "pages-2") {
		t.Errorf("the checkpoint has %s", names)
	}
}
