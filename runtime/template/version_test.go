package template

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// describeTree returns a digest of the names, inode numbers, modes and contents in a tree.
func describeTree(t *testing.T, tree string) string {
	var all []byte
	must(t, filepath.WalkDir(tree, func(name string, e fs.DirEntry, err error) error {
		var content []byte
		if err == nil && e.Type().IsRegular() {
			content, err = os.ReadFile(name)
		}
		target, _ := os.Readlink(name)
		st := stat(t, name)
		all = fmt.Appendf(all, "%s %d %o %q %q\n", name[len(tree):], st.Ino, st.Mode, target, content)
		return err
	}))
	return digestOfBytes(all)
}

func TestArchiveWithoutMarkIsRefused(t *testing.T) {
	needRoot(t)
	_, err := open(t).Fetch(t.Context(), digestOfBytes(debianLike()), bytes.NewReader(debianLike()))
	if !errors.Is(err, errUnmarked) {
		t.Error(err)
	}
}

func TestTemplatesOfImportedContainersNeedNoMark(t *testing.T) {
	needRoot(t)
	for _, name := range []string{cluster.ImportedSystemd, cluster.ImportedSysV, cluster.ImportedOther} {
		digest := cluster.ImportedTemplate(name).Digest
		if _, err := open(t).Fetch(t.Context(), digest, bytes.NewReader(cluster.ImportedArchive(digest))); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMarkReachesOtherHosts(t *testing.T) {
	needRoot(t)
	first, second := open(t), open(t)
	short := debianLike()
	short = short[:len(short)-512] // some programs end an archive with only one block of zeros
	info, tree := mustImport(t, first, short)
	if info.Digest == digestOfBytes(short) {
		t.Fatal("the digest does not cover the mark")
	}
	archive, _, err := first.Archive(info.Digest)
	must(t, err)
	defer archive.Close()
	_, err = second.Fetch(t.Context(), info.Digest, archive)
	must(t, err)
	rebuilt, err := second.Path(info.Digest)
	must(t, err)
	if describeTree(t, rebuilt) != describeTree(t, tree) {
		t.Error("another host builds another tree")
	}
}
