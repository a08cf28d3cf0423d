package template

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
)

func readBundle(t *testing.T, s *Store, info Info) []byte {
	t.Helper()
	r, err := s.OpenBundle(info.Digest, info.Bundle)
	must(t, err)
	defer r.Close()
	b, err := io.ReadAll(r)
	must(t, err)
	return b
}

func TestBundleArrivesExactlyOrNotAtAll(t *testing.T) {
	needRoot(t)
	s, peer, mark := open(t), open(t), strings.Repeat("mark", 500_000)
	archive := templatetest.Tiny(templatetest.File("mark", mark))
	info, tree := mustImport(t, s, archive) // and mounted
	if again, _ := mustImport(t, s, archive); again.Bundle != info.Bundle {
		t.Error("a second import names a bundle that the store has not kept")
	}
	bundle := readBundle(t, s, info)
	fetch := func(digest string, b []byte) error {
		return peer.FetchBundle(t.Context(), digest, info.Bundle, bytes.NewReader(b))
	}
	for _, at := range []int{3, 20, len(bundle) / 2, len(bundle) - 1} { // the length, the manifest, and both files
		damaged := bytes.Clone(bundle)
		damaged[at] ^= 1
		if err := fetch(info.Digest, damaged); !errors.Is(err, ErrDigest) {
			t.Errorf("with a wrong byte at %d: %v", at, err)
		}
		if fetch(info.Digest, bundle[:at]) == nil {
			t.Errorf("the first %d bytes were accepted", at)
		}
	}
	other := "sha256:" + strings.Repeat("0", 64)
	if err := fetch(other, bundle); !errors.Is(err, ErrDigest) {
		t.Errorf("the bundle of another template: %v", err)
	}
	if left := entries(t, peer.dir); len(left) != 0 {
		t.Errorf("the refused bundles left %v", left)
	}
	if _, err := s.OpenBundle(info.Digest, other); !errors.Is(err, runtime.ErrNoTemplate) {
		t.Errorf("another bundle of the template: %v", err)
	}

	must(t, fetch(info.Digest, bundle))
	fetched, err := peer.Path(info.Digest)
	must(t, err)
	got, err := os.ReadFile(filepath.Join(fetched, "mark"))
	if string(got) != mark || stat(t, filepath.Join(fetched, "mark")).Ino != stat(t, filepath.Join(tree, "mark")).Ino {
		t.Errorf("the file differs on the peer: %v", err)
	}
	if !bytes.Equal(readBundle(t, peer, info), bundle) {
		t.Error("the peer cannot pass the bundle on")
	}
	stored, _, err := peer.Archive(info.Digest)
	must(t, err)
	defer stored.Close()
	_, err = open(t).Fetch(t.Context(), info.Digest, stored)
	must(t, err)
}

func TestJoinedReadsAndSeeks(t *testing.T) {
	j := &joined{}
	for _, e := range []runtime.Extent{{Start: 1, End: 4}, {Start: 5, End: 6}, {Start: 7, End: 10}} {
		j.add(strings.NewReader("0123456789"), e)
	}
	must(t, iotest.TestReader(io.NewSectionReader(j, 0, j.size), []byte("1235789")))
}
