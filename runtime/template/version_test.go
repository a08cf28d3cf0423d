package template

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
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

// The layers of existing containers need exactly the tree that version 1 has made of an archive.
func TestArchiveWithoutMarkKeepsItsTree(t *testing.T) {
	needRoot(t)
	const want = "sha256:ce2572068a662a283bd71fc914316860d60cd82ea7b95644feb1107e88509371"
	s := open(t)
	info, err := s.Fetch(t.Context(), digestOfBytes(debianLike()), bytes.NewReader(debianLike()))
	must(t, err)
	tree, err := s.Path(info.Digest)
	must(t, err)
	if got := describeTree(t, tree); got != want {
		t.Errorf("the tree is %s", got)
	}
}

func TestMarkReachesOtherHosts(t *testing.T) {
	needRoot(t)
	first, second := open(t), open(t)
	short := debianLike()
	short = short[:len(short)-512] // some programs end an archive with only one block of zeros
	info, tree := mustImport(t, first, short)
	if info.Digest == digestOfBytes(short) {
		t.Fatal("both versions have the same digest")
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
