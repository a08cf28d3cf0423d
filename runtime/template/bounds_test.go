//go:build linux

package template

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
)

func TestEverythingThatAnImportWritesCounts(t *testing.T) {
	random := make([]byte, 700<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random)
	for name, entries := range map[string][]templatetest.Entry{
		"the compressed copy": {templatetest.File("data", string(random))},
		"missing parents":     {templatetest.File(strings.Repeat("a/", 300)+"file", "")},
	} {
		s := open(t)
		_, err := s.Import(t.Context(), bytes.NewReader(templatetest.Tiny(entries...)), ImportOptions{MaxDisk: 1 << 20})
		if left, _ := os.ReadDir(s.dir); !errors.Is(err, ErrTooLarge) || len(left) > 0 {
			t.Errorf("%s: got %v, and %v is left", name, err, left)
		}
	}
}

func TestOnlyClientsDecompressWithLargeWindows(t *testing.T) {
	for name, compressor := range map[string]func(io.Writer) (io.WriteCloser, error){
		"xz": func(w io.Writer) (io.WriteCloser, error) {
			return xz.WriterConfig{DictCap: 2 * AgentWindow}.NewWriter(w)
		},
		"zstd": func(w io.Writer) (io.WriteCloser, error) {
			return zstd.NewWriter(w, zstd.WithWindowSize(2*AgentWindow))
		},
	} {
		var packed bytes.Buffer
		w, err := compressor(&packed)
		must(t, err)
		plain := templatetest.Tiny(templatetest.File("data", strings.Repeat("data", 50_000)))
		_, err = w.Write(plain)
		file := filepath.Join(t.TempDir(), name)
		must(t, errors.Join(err, w.Close(), os.WriteFile(file, packed.Bytes(), 0o600)))
		if _, err := open(t).Import(t.Context(), &packed, ImportOptions{}); !errors.Is(err, errWindow) {
			t.Errorf("%s: an agent returns %v", name, err)
		}
		source, err := OpenSource(t.Context(), file, OpenOptions{})
		must(t, err)
		if sent, err := io.ReadAll(source); err != nil || !bytes.Equal(sent, plain) {
			t.Errorf("%s: the client does not send the plain archive: %v", name, err)
		}
		must(t, source.Close())
	}
}

func TestDirectoriesKeepTheirTimesInAnyOrder(t *testing.T) {
	when := time.Unix(1_000_000_000, 0)
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, name := range []string{"./", "a/", "a/b/", "c/", "a/file", "c/file", "a/b/new/deep/file", "file"} {
		must(t, w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, ModTime: when, Uid: os.Getuid(), Gid: os.Getgid()}))
	}
	must(t, w.Close())
	tree := filepath.Join(t.TempDir(), "tree")
	_, err := unpack(&archive, tree, ImportOptions{MaxBytes: 1 << 20, MaxEntries: 100}, nil)
	must(t, err)
	for _, dir := range []string{".", "a", "a/b", "c"} {
		info, err := os.Stat(filepath.Join(tree, dir))
		if must(t, err); !info.ModTime().Equal(when) {
			t.Errorf("%s has the time %v", dir, info.ModTime())
		}
	}
}

func TestOnlyLargeDirectoriesExceedTheListings(t *testing.T) {
	for _, perDirectory := range []int{1000, 200_000} {
		var l listings
		var err error
		for i := 0; i < 200_000 && err == nil; i++ {
			dir := fmt.Sprint(i / perDirectory)
			if i%perDirectory == 0 {
				must(t, l.add(dir))
			}
			err = l.add(dir + "/file")
		}
		if refused := err != nil; refused != (perDirectory > 1000) {
			t.Errorf("%d files in each directory: %v", perDirectory, err)
		}
	}
}
