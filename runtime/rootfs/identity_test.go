package rootfs

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// identities returns st_dev and st_ino of every file in a root and its first directory.
func identities(t *testing.T, root string) map[string]string {
	all := map[string]string{}
	for _, top := range []string{root, runtime.MountPoint(root, runtime.DirMount{Path: "/srv"})} {
		must(t, filepath.WalkDir(top, func(path string, _ fs.DirEntry, err error) error {
			var st unix.Stat_t
			err = errors.Join(err, unix.Lstat(path, &st))
			all[strings.TrimPrefix(path, filepath.Dir(root))] = fmt.Sprint(st.Dev, st.Ino)
			return err
		}))
	}
	return all
}

// A copy of the layer and the volume gives every file the same numbers on another host, or the mount is refused.
func TestFilesKeepTheirIdentity(t *testing.T) {
	testenv.NeedOpenFiles(t, 2<<10)
	a, template := fixture(t)
	b, _ := fixture(t)
	s := spec(101)
	s.Mounts = []runtime.DirMount{{Source: "data.1", Path: "/srv", Size: 32 << 20}}
	s.Identity = &runtime.Identity{Root: 1600} // above the numbers of labs on this kernel
	root := mount(t, a, s, template)
	must(t, os.Chmod(filepath.Join(root, "bin/sh"), 0o700)) // copied up
	must(t, os.WriteFile(filepath.Join(root, "new"), nil, 0o600))
	must(t, os.Link(filepath.Join(root, "usr/sbin/sshd"), filepath.Join(root, "link")))
	must(t, os.WriteFile(filepath.Join(runtime.MountPoint(root, s.Mounts[0]), "db"), nil, 0o600))
	before := identities(t, root)
	id, err := a.Identity(s, template)
	must(t, err)

	disks, err := NewLayers(a, nil).ReadDisks(s, []string{"data.1"}, true)
	must(t, err)
	from := blockcopy.NewSender(disks...)
	images, err := NewLayers(b, nil).WriteDisks(s, []string{"data.1"}, from.Sizes())
	must(t, err)
	c := blockcopy.Local{From: from, To: blockcopy.NewReceiver(from.Sizes(), images...)}
	must(t, errors.Join(c.Pass(t.Context(), true), c.Close()))

	s.Identity = id.ForMigration("another kernel")
	_, err = b.Mount(t.Context(), s, template)
	for _, err := range []error{err, b.CheckIdentity(s.ID, id, template)} {
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("0:%d", id.Root)) {
			t.Errorf("while the source has the device number: %v", err)
		}
	}
	must(t, a.Unmount(101))
	if after := identities(t, mount(t, b, s, template)); !maps.Equal(after, before) {
		t.Errorf("before: %v\nafter: %v", before, after)
	}
	s.Identity.Template = "other"
	if _, err := b.Mount(t.Context(), s, template); err == nil {
		t.Error("a template with other inode numbers was accepted")
	}
}
