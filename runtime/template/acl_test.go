package template

import (
	"archive/tar"
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile/tartest"
	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
)

// sampleRoot is a root file system with ACLs and sparse files.
func sampleRoot(t *testing.T) string {
	t.Helper()
	needRoot(t)
	dir := tartest.Tree(t)
	tartest.Shell(t, dir, nil, `mkdir bin; echo sh > bin/sh; ln secret link; chmod g+s shared
		mkfifo pipe; setfacl -m u:4242:w pipe`)
	return dir
}

// unpacked returns the tree of an archive, as an import unpacks it.
func unpacked(t *testing.T, archive []byte) (string, error) {
	t.Helper()
	parent := t.TempDir()
	tartest.Shell(t, parent, nil, "setfacl -m d:u:99:rwx .") // must not be inherited
	tree := filepath.Join(parent, "tree")
	_, err := unpack(bytes.NewReader(archive), tree, ImportOptions{MaxBytes: 1 << 20, MaxEntries: 100}, nil)
	return tree, err
}

// importImage returns the tree of a template made of an image with these layers.
func importImage(t *testing.T, layers ...[]byte) string {
	t.Helper()
	saved := filepath.Join(t.TempDir(), "saved.tar")
	must(t, tarball.WriteToFile(saved, nil, layersOf(t, layers...)))
	tree, err := imported(t, saved, OpenOptions{})
	must(t, err)
	return tree
}

func TestArchivesKeepACLsAndHoles(t *testing.T) {
	source := sampleRoot(t)
	for name, archiver := range tartest.Archivers {
		t.Run(name, func(t *testing.T) {
			tree, err := unpacked(t, tartest.Pack(t, archiver, source))
			must(t, err)
			tartest.Compare(t, source, tree)
		})
	}
}

func TestEverySourceKeepsACLsAndHoles(t *testing.T) {
	source := sampleRoot(t)
	archive := tartest.Pack(t, "tar --acls --sparse", source)
	t.Run("directory", func(t *testing.T) {
		tree, err := imported(t, source, OpenOptions{})
		must(t, err)
		tartest.Compare(t, source, tree)
	})
	t.Run("image", func(t *testing.T) { tartest.Compare(t, source, importImage(t, archive)) })
	t.Run("another host", func(t *testing.T) {
		first, second := open(t), open(t)
		info, _ := mustImport(t, first, archive)
		stream, _, err := first.Archive(info.Digest)
		must(t, err)
		defer stream.Close()
		_, err = second.Fetch(t.Context(), info.Digest, stream)
		must(t, err)
		tree, err := second.Path(info.Digest)
		must(t, err)
		tartest.Compare(t, source, tree)
	})
}

// mmdebstrap and image builders write holes as zeros.
func TestZerosBecomeHoles(t *testing.T) {
	needRoot(t)
	source := t.TempDir()
	tartest.Shell(t, source, nil, "echo a > f; truncate -s 300001 f; echo b >> f; truncate -s 700001 f")
	tree, err := unpacked(t, tartest.Pack(t, "tar", source))
	must(t, err)
	tartest.Compare(t, source, tree)
}

func withACL(e templatetest.Entry, record, entries string) templatetest.Entry {
	e.PAXRecords = map[string]string{"SCHILY.acl." + record: "user::rw-,group::---,other::---,mask::rw-," + entries}
	return e
}

func namedEntries(t *testing.T, tree, name string) string {
	t.Helper()
	out := tartest.Shell(t, tree, nil, "getfacl -cn "+name+" | grep ':[0-9]' || true")
	return strings.Join(strings.Fields(string(out)), " ")
}

func TestACLNamesResolveInTheArchive(t *testing.T) {
	needRoot(t)
	tree, err := unpacked(t, templatetest.Tiny(
		withACL(templatetest.File("./a", ""), "access", "user:daemon:r--,group:adm:rw-"), // other ids on the host
		templatetest.File("./etc/passwd", "daemon:x:700:700::/:\n"), templatetest.File("./etc/group", "adm:x:800:\n"),
	))
	must(t, err)
	if got := namedEntries(t, tree, "a"); got != "user:700:r-- group:800:rw-" {
		t.Errorf("the ACL has %q", got)
	}
}

func TestACLsThatCannotBeKeptAreRefused(t *testing.T) {
	needRoot(t)
	file := templatetest.File("./a", "")
	for want, entry := range map[string]templatetest.Entry{
		`"daemon", which is not in /etc/passwd`: withACL(file, "access", "user:daemon:r--"),
		"ID 65536":                              withACL(file, "access", "group:65536:r--"),
		"NFSv4":                                 withACL(file, "ace", ""),
		"damaged": {Header: tar.Header{
			Typeflag: tar.TypeReg, Name: "./a",
			PAXRecords: map[string]string{"SCHILY.xattr.system.posix_acl_access": "x"},
		}},
	} {
		if _, err := unpacked(t, templatetest.Tiny(entry)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestLayersReplaceACLs(t *testing.T) {
	needRoot(t)
	tree := importImage(t,
		templatetest.Tiny(
			withACL(templatetest.File("./replaced", ""), "access", "user:5:r--"),
			templatetest.Hardlink("./link", "./replaced"),
			withACL(templatetest.Dir("./removed/"), "default", "user:6:r--"),
			withACL(templatetest.Dir("./kept/"), "default", "user:7:r--"),
		),
		templatetest.Tar(templatetest.File("./replaced", ""), templatetest.File("./.wh.removed", ""),
			templatetest.File("./kept/new", "")),
		templatetest.Tar(templatetest.File("./removed/new", "")),
	)
	for name, want := range map[string]string{
		"replaced": "", "link": "user:5:r--", "removed": "", "kept": "default:user:7:r--", "kept/new": "",
	} {
		if got := namedEntries(t, tree, name); got != want {
			t.Errorf("%s has %q, want %q", name, got, want)
		}
	}
}

func TestKeptPathsHaveABudget(t *testing.T) {
	needRoot(t)
	acl := map[string]string{"SCHILY.acl.access": "user::rw-,user:7:r--,group::r--,mask::r--,other::r--"}
	for _, c := range []struct {
		last tar.Header
		kept bool
	}{
		{tar.Header{Name: "b", Typeflag: tar.TypeReg}, false},
		{tar.Header{Name: "b", Typeflag: tar.TypeDir}, false},
		{tar.Header{Name: "b", Typeflag: tar.TypeLink, Linkname: "a"}, true},
	} {
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		must(t, w.WriteHeader(&tar.Header{Name: "a", PAXRecords: acl}))
		must(t, w.WriteHeader(&c.last))
		must(t, w.Close())
		l, err := newLayerUnpacker(filepath.Join(t.TempDir(), "tree"),
			ImportOptions{MaxBytes: 1 << 20, MaxEntries: 100}, nil)
		must(t, err)
		for in, i := newReader(&archive), 0; i < 2; i++ {
			h, err := in.Next()
			must(t, err)
			if err := l.entry(h, in); (err != nil) != (i == 1 && c.kept) {
				t.Errorf("%s of type %c: %v", h.Name, h.Typeflag, err)
			}
			l.acls.bytes = maxACLBytes
		}
		l.close()
	}
}
