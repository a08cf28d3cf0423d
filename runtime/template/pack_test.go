package template

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Two hosts that import the same files, in any order, get the same inode numbers and the same file system id.
func TestTemplateHasTheSameInodesEverywhere(t *testing.T) {
	needRoot(t)
	late := time.Date(2050, 1, 2, 3, 4, 5, 678, time.UTC)
	imported := func(names ...string) (string, map[string]string) {
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		for _, name := range append(names, "bin/sh", "sbin/init") {
			if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, ModTime: late, Format: tar.FormatPAX}); err !=
				nil {
				t.Fatal(err)
			}
		}
		s := open(t)
		w.Close()
		info, err := s.Import(t.Context(), &archive, ImportOptions{})
		tree, pathErr := s.Path(info.Digest)
		var st unix.Statfs_t
		if err := errors.Join(err, pathErr, unix.Statfs(tree, &st)); err != nil {
			t.Fatal(err)
		}
		all := map[string]string{"file system": fmt.Sprint(st.Fsid)}
		err = filepath.WalkDir(tree, func(path string, _ fs.DirEntry, err error) error {
			handle, _, handleErr := unix.NameToHandleAt(unix.AT_FDCWD, path, 0)
			if err = errors.Join(err, handleErr); err == nil {
				all[strings.TrimPrefix(path, tree)] = fmt.Sprint(handle.Bytes())
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return tree, all
	}
	tree, one := imported("b/x", "a/y", "B", "a/x")
	if _, two := imported("a/x", "B", "a/y", "b/x"); !maps.Equal(one, two) {
		t.Errorf("one host has %v\nanother one has %v", one, two)
	}
	if _, other := imported("a/x"); other["file system"] == one["file system"] {
		t.Error("a template with other inode numbers has the same file system id")
	}
	if info, err := os.Stat(filepath.Join(tree, "B")); err != nil || !info.ModTime().Equal(late) {
		t.Errorf("the modification time is not kept: %v, %v", info.ModTime(), err)
	}
	if err := os.WriteFile(filepath.Join(tree, "B"), nil, 0o600); !errors.Is(err, unix.EROFS) {
		t.Errorf("a template can be changed: %v", err)
	}
}
