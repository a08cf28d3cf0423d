package fstree

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile/tartest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func openDir(t *testing.T, dir string) *os.File {
	t.Helper()
	f, err := os.Open(dir)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}

// describe lists what tartest.Compare does not look at, without the help of this package.
func describe(t *testing.T, dir string) (facts []string) {
	t.Helper()
	must(t, filepath.WalkDir(dir, func(file string, _ fs.DirEntry, err error) error {
		var st unix.Stat_t
		must(t, err, unix.Lstat(file, &st))
		target, _ := os.Readlink(file)
		fact := fmt.Sprintf("%s %o %d:%d links %d %v %q", file[len(dir):], st.Mode, st.Uid, st.Gid, st.Nlink,
			st.Mtim, target)
		for _, name := range []string{"user.note", "user.empty", tarfile.CapabilityXattr, tarfile.DefaultACLXattr} {
			value := make([]byte, 100)
			if n, err := unix.Lgetxattr(file, name, value); err == nil {
				fact += fmt.Sprintf(" %s=%x", name, value[:n])
			}
		}
		facts = append(facts, fact)
		return nil
	}))
	return facts
}

func TestEveryWayKeepsAllMetadata(t *testing.T) {
	testenv.NeedRoot(t)
	source := tartest.Tree(t)
	tartest.Shell(t, source, nil, `echo x >program; ln program shared/sub/hard; ln -s ../nowhere link; ln -P link link2
		mkfifo pipe; ln pipe pipe2; setfacl -m u:4242:w pipe; mkdir -m 1777 sticky; chown -h 33:34 . program link shared
		chmod 6751 program; chmod g+s shared; touch -h -d '1960-01-01 00:00:00.5' link; touch -d 2300-01-01 shared/sub .`)
	for name, value := range map[string]string{
		"user.note": "\x00\xff", "user.empty": "",
		tarfile.CapabilityXattr: "\x01\x00\x00\x02\x00\x20" + strings.Repeat("\x00", 14),
	} {
		must(t, unix.Setxattr(filepath.Join(source, "program"), name, []byte(value), 0))
	}
	must(t, unix.Setxattr(filepath.Join(source, "shared"), "user.note", []byte("directory"), 0))
	throughArchive := func(mode Mode, resolve uint64) func(*testing.T, *os.File) {
		return func(t *testing.T, to *os.File) {
			var archive bytes.Buffer
			top, err := Open(source, ".")
			must(t, err)
			defer top.Close()
			r, out := Reader{Xattr: Copyable, LinkBytes: 1 << 20}, tarfile.NewWriter(&archive)
			must(t, r.Read(t.Context(), top, func(e *Entry, h *tar.Header) error { return e.Pack(out, h) }),
				out.Close())
			w, in := Writer{Root: Confined{to, resolve}, Mode: mode}, tarfile.NewReader(&archive)
			for h, err := in.Next(); err != io.EOF; h, err = in.Next() {
				must(t, err)
				must(t, w.Write(h, in.Extract))
			}
			must(t, w.Finish())
		}
	}
	for name, way := range map[string]func(*testing.T, *os.File){
		"copy":      func(t *testing.T, to *os.File) { must(t, Copy(t.Context(), openDir(t, source), to)) },
		"fresh":     throughArchive(Fresh, NoLinks),
		"overwrite": throughArchive(Overwrite, OneMount),
		"merge":     throughArchive(Merge, InRoot),
	} {
		t.Run(name, func(t *testing.T) {
			to := t.TempDir()
			tartest.Shell(t, to, nil, "setfacl -m d:u:99:rwx .") // must not be inherited
			way(t, openDir(t, to))
			if diff := cmp.Diff(describe(t, source), describe(t, to)); diff != "" {
				t.Errorf("the copy differs (-want +got):\n%s", diff)
			}
			tartest.Compare(t, source, to)
		})
	}
}

func TestWriterMakesNoDeviceButAWhiteout(t *testing.T) {
	testenv.NeedRoot(t)
	w := Writer{Root: Confined{openDir(t, t.TempDir()), NoLinks}}
	must(t, w.Write(&tar.Header{Name: "whiteout", Typeflag: tar.TypeChar}, nil))
	for _, h := range []*tar.Header{
		{Name: "null", Typeflag: tar.TypeChar, Devmajor: 1, Devminor: 3}, {Name: "disk", Typeflag: tar.TypeBlock},
	} {
		if err := w.Write(h, nil); err == nil {
			t.Errorf("%s was created", h.Name)
		}
	}
}

func TestApplyDoesNotFollowALink(t *testing.T) {
	dir := t.TempDir()
	file, link := filepath.Join(dir, "file"), filepath.Join(dir, "link")
	must(t, os.WriteFile(file, nil, 0o600), os.Symlink(file, link))
	for name, mode := range map[string]int64{file: 0o640, link: 0o666} {
		e, err := Open(name, name)
		must(t, err)
		must(t, e.Apply(&tar.Header{Mode: mode, Uid: -1, Gid: -1}), e.Close())
		if st, err := os.Stat(file); err != nil || st.Mode() == 0o666 || name == file && st.Mode() != 0o640 {
			t.Errorf("the file after a change of %s: %v, %v", name, st, err)
		}
	}
}

func TestTooManyAttributesAreNoFullDisk(t *testing.T) {
	e, err := Open(t.TempDir(), ".")
	must(t, err)
	defer e.Close()
	many := tarfile.Xattrs{}
	for i := range 20 {
		many[fmt.Sprint("user.", i)] = strings.Repeat("x", tarfile.MaxXattr)
	}
	// Some file systems can hold all of them.
	if err := e.SetXattrs(many); errors.Is(err, unix.ENOSPC) {
		t.Errorf("many attributes: %v", err)
	}
	huge := tarfile.Xattrs{"user.huge": strings.Repeat("x", tarfile.MaxXattr+1)}
	if err := e.SetXattrs(huge); !errors.Is(err, tarfile.ErrXattr) {
		t.Errorf("a value beyond the kernel's limit: %v", err)
	}
}

func TestWalkHoldsOnlyAPartOfALargeDirectory(t *testing.T) {
	dir := t.TempDir()
	const count = 10_000
	if err := os.WriteFile(dir+"/file", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for i := range count {
		if err := os.Link(dir+"/file", fmt.Sprintf("%s/%0250d", dir, i)); err != nil {
			t.Fatal(err)
		}
	}
	top, err := Open(dir, ".")
	if err != nil {
		t.Fatal(err)
	}
	defer top.Close()
	var r Reader
	visited, held := 0, 0
	err = r.Walk(t.Context(), top, func(*Entry) error {
		visited, held = visited+1, max(held, r.listed)
		return nil
	})
	if err != nil || visited != count+2 || held > maxListed+batch*300 {
		t.Errorf("it visited %d entries and held %d bytes: %v", visited, held, err)
	}
}
