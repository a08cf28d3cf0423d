package rootfs

import (
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

const (
	aclXattr        = "system.posix_acl_access"
	capabilityXattr = "security.capability"
)

func words(all ...uint32) (b []byte) {
	for _, w := range all {
		b = binary.LittleEndian.AppendUint32(b, w)
	}
	return b
}

// addSecret creates a file that its owner and one more user can read, and that has a capability. Root is the id that
// the container's root has at that path.
func addSecret(t *testing.T, path string, root uint32) {
	t.Helper()
	const readable, none = 4 << 16, ^uint32(0)
	const user, namedUser, group, mask, others = 1, 2, 4, 16, 32
	acl := words(2, user|readable, none, namedUser|readable, root+7, group, none, mask|readable, none, others, none)
	const version3 = 3 << 24
	must(t, os.WriteFile(path, []byte("secret"), 0o600))
	must(t, os.Chown(path, int(root+33), int(root+34)))
	must(t, unix.Setxattr(path, aclXattr, acl, 0))
	must(t, unix.Setxattr(path, capabilityXattr, words(version3, 1<<unix.CAP_NET_RAW, 0, 0, 0, root), 0))
}

// describeSecret returns the attributes of a file, and who can read it.
func describeSecret(t *testing.T, root, name string) (attributes string) {
	t.Helper()
	path := filepath.Join(root, name)
	var st unix.Stat_t
	must(t, unix.Stat(path, &st))
	attributes = fmt.Sprintf("%d:%d %o", st.Uid, st.Gid, st.Mode)
	for _, xattr := range []string{aclXattr, capabilityXattr} {
		value := make([]byte, 256)
		n, err := unix.Getxattr(path, xattr, value)
		must(t, err)
		attributes += fmt.Sprintf(" %x", value[:n])
	}
	dir, err := os.Open(root)
	must(t, err)
	defer dir.Close()
	for _, uid := range []uint32{7, 33, base + 7, base + 8, base + 33} {
		cat := exec.Command("cat", "/proc/self/fd/3/"+name)
		cat.ExtraFiles = []*os.File{dir}
		cat.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
		if cat.Run() == nil {
			attributes += fmt.Sprint(" read by ", uid)
		}
	}
	return attributes
}

func TestBothWaysOfIdmappingShowTheSameFiles(t *testing.T) {
	r, template := fixture(t)
	if !r.idmapOverlay {
		t.Log("this kernel cannot idmap an overlay, so only the layers are idmapped")
	}
	ways := []bool{false, r.idmapOverlay, false, r.idmapOverlay}
	names := []string{"template"}
	addSecret(t, filepath.Join(template, "template"), 0)
	for i := range ways {
		addSecret(t, filepath.Join(template, fmt.Sprint("copied", i)), 0)
	}
	want := ""
	inodes := map[string]uint64{}
	for i, way := range ways {
		r.idmapOverlay = way
		root := mount(t, r, spec(101), template)
		mounts, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter(root))
		must(t, err)
		options := mounts[0].Options
		if strings.Contains(options, "idmapped") != way || !strings.HasPrefix(options, "rw,nodev,") {
			t.Errorf("mount %d has the options %s", i, options)
		}

		names = append(names, fmt.Sprint("new", i), fmt.Sprint("copied", i))
		addSecret(t, filepath.Join(root, fmt.Sprint("new", i)), base)
		must(t, unix.Utimes(filepath.Join(root, fmt.Sprint("copied", i)), nil))
		if i == 0 {
			want = describeSecret(t, root, "template")
		}
		for _, name := range names {
			if diff := cmp.Diff(want, describeSecret(t, root, name)); diff != "" {
				t.Errorf("%s at mount %d (-want +got):\n%s", name, i, diff)
			}
			var st unix.Stat_t
			must(t, unix.Stat(filepath.Join(root, name), &st))
			if was, known := inodes[name]; known && was != st.Ino {
				t.Errorf("%s has the inode %d at mount %d, and had %d", name, st.Ino, i, was)
			}
			inodes[name] = st.Ino
		}
		must(t, r.Unmount(101))
	}
	if !strings.HasSuffix(want, " read by 1000007 read by 1000033") || strings.Count(want, "read by") != 2 {
		t.Errorf("the template's file is %s", want)
	}
}
