package session

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/tarfile/tartest"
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
