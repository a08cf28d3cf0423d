package session

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile/tartest"
)

func TestCpKeepsACLsAndHoles(t *testing.T) {
	source, to := tartest.Tree(t), t.TempDir()
	var archive bytes.Buffer
	if err := packTree(t.Context(), source, &archive); err != nil {
		t.Fatal(err)
	}
	root, err := os.OpenRoot(to)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	if err := unpackTree(root, "copy", &archive, false); err != nil {
		t.Fatal(err)
	}
	tartest.Compare(t, source, filepath.Join(to, "copy"))
}

// The archive of a container's root has the top entry ".".
func TestCpOfTheRootKeepsDirectoriesAndFIFOs(t *testing.T) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, h := range []*tar.Header{
		{Name: "./", Typeflag: tar.TypeDir, Mode: 0o755},
		{Name: "etc/", Typeflag: tar.TypeDir, Mode: 0o755},
		{Name: "etc/same", Typeflag: tar.TypeReg, Mode: 0o644},
		{Name: "run/", Typeflag: tar.TypeDir, Mode: 0o755},
		{Name: "run/same", Typeflag: tar.TypeFifo, Mode: 0o644},
	} {
		if err := w.WriteHeader(h); err != nil {
			t.Fatal(err)
		}
	}
	w.Close()
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	if err := unpackTree(root, "copy", &archive, false); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]os.FileMode{"copy/etc/same": 0, "copy/run/same": os.ModeNamedPipe} {
		if st, err := root.Lstat(name); err != nil || st.Mode().Type() != want {
			t.Errorf("%s: %v, %v", name, st, err)
		}
	}
}

func TestSecondCopyReplacesLinksAndFilesByDirectories(t *testing.T) {
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	unpack := func(entries ...string) error {
		return unpackTree(root, "", bytes.NewReader(archiveOf(t, append([]string{"home/", ""}, entries...)...)), false)
	}
	if err := unpack("home/v1/", "", "home/in", "->v1", "home/out", "->/usr", "home/file", "old"); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"home/in/", "home/out/", "home/file/"} {
		if err := unpack(dir, "", dir+"answer", "42"); err != nil {
			t.Errorf("%s: %v", dir, err)
		}
	}
	if _, err := root.Stat("home/v1/answer"); err == nil {
		t.Error("a file was written through the former link")
	}
	if err := unpack("home/in", "new"); err == nil || !strings.Contains(err.Error(), "remove that directory") {
		t.Errorf("a file in place of a directory: %v", err)
	}
}
