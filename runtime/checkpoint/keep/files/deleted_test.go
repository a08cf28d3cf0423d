package files

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var must = testenv.Must

// updatedRoot returns a root with a new library, and a checkpoint with the old one and with a file of a deleted
// directory.
func updatedRoot(t *testing.T, more ...deletedFile) (ct runtime.Checkpoint, images string) {
	t.Helper()
	ct, images = runtime.Checkpoint{Root: t.TempDir()}, t.TempDir()
	must(t, os.Mkdir(filepath.Join(ct.Root, "lib"), 0o755))
	must(t, os.WriteFile(filepath.Join(ct.Root, "lib/libc\xff.so"), []byte("new"), 0o644))
	files := append([]deletedFile{
		{Path: "lib/libc\xff.so", Temp: "lib/" + TempPrefix + "a"},
		{Path: "lib/jre/bin/java", Temp: "lib/" + TempPrefix + "b"},
	}, more...)
	old := filepath.Join(t.TempDir(), "old")
	must(t, os.WriteFile(old, []byte("old"), 0o644))
	for i := range files {
		f := &files[i]
		f.Store, f.Mode, f.Size, f.UID, f.GID = "/", unix.S_IFREG|0o644, 3, uint32(os.Getuid()), uint32(os.Getgid())
		must(t, saveContents(old, images, i))
	}
	b, err := json.Marshal(files)
	must(t, err)
	must(t, os.WriteFile(deletedImage.Path(images), b, 0o600))
	return ct, images
}

// contents maps the paths below root to their contents.
func contents(t *testing.T, root string) map[string]string {
	t.Helper()
	all := map[string]string{}
	must(t, filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		b, _ := os.ReadFile(path) // empty for a directory
		all[path] = string(b)
		return err
	}))
	return all
}

func TestEveryRestoreLeavesThePathsAsTheyWere(t *testing.T) {
	// Each function is the end of a first try. The agent dies in those that do not call Finish.
	for name, end := range map[string]func(*Deleted) error{
		"succeeded":          func(r *Deleted) error { return r.Finish(true) },
		"failed":             func(r *Deleted) error { return r.Finish(false) },
		"died before CRIU":   func(r *Deleted) error { return os.Remove(undoLog.Path(r.images)) },
		"died while it runs": func(*Deleted) error { return nil },
		"died with the new file displaced": func(r *Deleted) error {
			return moveToOldName(r.stores["/"], r.files[0], r.records[0].Before[0])
		},
		"died with directories made": func(r *Deleted) error {
			return moveToOldName(r.stores["/"], r.files[1], r.records[1].Before[0])
		},
	} {
		t.Run(name, func(t *testing.T) {
			ct, images := updatedRoot(t)
			want := contents(t, ct.Root)
			first, err := CreateDeleted(ct, images)
			must(t, err)
			must(t, end(first))

			second, err := CreateDeleted(ct, images)
			must(t, err)
			if b, _ := os.ReadFile(filepath.Join(ct.Root, "lib/libc\xff.so")); string(b) != "new" {
				t.Errorf("at the second try the library contains %q", b)
			}
			open, err := os.Open(filepath.Join(ct.Root, string(second.files[0].Temp)))
			must(t, err)
			defer open.Close()
			must(t, second.Finish(true))
			if diff := cmp.Diff(want, contents(t, ct.Root)); diff != "" {
				t.Errorf("the root has changed:\n%s", diff)
			}
			b := make([]byte, 8)
			if n, _ := open.Read(b); string(b[:n]) != "old" {
				t.Errorf("the process reads %q", b[:n])
			}
		})
	}
}

func TestARestoreThatLosesAFileFails(t *testing.T) {
	ct, images := updatedRoot(t)
	r, err := CreateDeleted(ct, images)
	must(t, err)
	must(t, os.Remove(filepath.Join(ct.Root, "lib/libc\xff.so")))
	if err := r.Finish(true); !errors.Is(err, runtime.ErrFilesChanged) {
		t.Errorf("got %v, want ErrFilesChanged", err)
	}
}

func TestDeletedFilesStayInsideTheRoot(t *testing.T) {
	for name, f := range map[string]deletedFile{
		"above":             {Path: "../x", Temp: "../" + TempPrefix},
		"absolute":          {Path: "/x", Temp: "/" + TempPrefix},
		"through a symlink": {Path: "out/x", Temp: "out/" + TempPrefix},
		"link to outside":   {Path: "x", Temp: TempPrefix, Link: "out/file"},
		"a name in use":     {Path: "lib/x", Temp: "lib/libc\xff.so"},
		"unrelated paths":   {Path: "x", Temp: "lib/" + TempPrefix},
	} {
		t.Run(name, func(t *testing.T) {
			ct, images := updatedRoot(t, f)
			outside := t.TempDir()
			must(t, os.WriteFile(filepath.Join(outside, "file"), nil, 0o600))
			must(t, os.Symlink(outside, filepath.Join(ct.Root, "out")))
			want := contents(t, ct.Root)
			if _, err := CreateDeleted(ct, images); err == nil {
				t.Error("the entry was accepted")
			}
			if diff := cmp.Diff(want, contents(t, ct.Root)); diff != "" || len(contents(t, outside)) != 2 {
				t.Errorf("files have changed:\n%s%v", diff, contents(t, outside))
			}
		})
	}
}

func TestHolesOfDeletedFilesTakeNoSpace(t *testing.T) {
	const size = 5 << 30
	from, err := os.Create(filepath.Join(t.TempDir(), "from"))
	must(t, err)
	defer from.Close()
	_, err = from.WriteAt([]byte("data"), size-1<<20)
	must(t, errors.Join(err, from.Truncate(size)))
	var image bytes.Buffer
	must(t, writeExtents(&image, from))
	if image.Len() > 2<<20 {
		t.Fatalf("the image has %d bytes", image.Len())
	}
	to, err := os.Create(filepath.Join(t.TempDir(), "to"))
	must(t, err)
	defer to.Close()
	must(t, readExtents(to, &image, size))
	got := make([]byte, 4)
	_, err = to.ReadAt(got, size-1<<20)
	if st, _ := to.Stat(); err != nil || string(got) != "data" || st.Size() != size {
		t.Errorf("read %q from %d bytes: %v", got, st.Size(), err)
	}
}

func TestReadsTheCheckpointsOfEveryRelease(t *testing.T) {
	formattest.Each(t, "checkpoint", func(t *testing.T, dir string) {
		var files []deletedFile
		err := deletedImage.ReadInto(dir, &files)
		must(t, err)
		formattest.Compare(t, deletedImage.Path(dir), files)
	})
}
