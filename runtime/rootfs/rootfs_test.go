package rootfs

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const base = 1_000_000

var must = testenv.Must

// fixture has roots and a small template, and unmounts everything at the end.
func fixture(t *testing.T) (*Roots, string) {
	t.Helper()
	testenv.NeedRoot(t)
	dir := t.TempDir()
	template := filepath.Join(dir, "template")
	for _, d := range []string{"etc/ssh", "usr/sbin", "bin"} {
		must(t, os.MkdirAll(filepath.Join(template, d), 0o755))
	}
	must(t, os.WriteFile(filepath.Join(template, "usr/sbin/sshd"), nil, 0o755))
	must(t, os.WriteFile(filepath.Join(template, "bin/sh"), []byte("template"), 0o755))
	must(t, os.WriteFile(filepath.Join(template, "etc/machine-id"), nil, 0o444))
	r := open(t, filepath.Join(dir, "containers, with: odd\\name"))
	t.Cleanup(func() {
		for _, id := range []int{101, 102} {
			if err := r.Unmount(id); err != nil {
				t.Error(err)
			}
		}
	})
	return r, template
}

func open(t *testing.T, dir string) *Roots {
	t.Helper()
	r, err := New(Config{Dir: dir, Storage: storage.Images{}})
	must(t, err)
	return r
}

func spec(id int) runtime.Spec {
	return runtime.Spec{
		Limits: runtime.Limits{Disk: runtime.Space{Bytes: 64 << 20}},
		ID:     id, Hostname: "web", UIDBase: base, DNS: []string{"10.0.0.1", "10.0.0.2"}, Search: []string{"vz.test"},
		NICs: []runtime.NIC{{Addresses: []netip.Prefix{netip.MustParsePrefix("10.77.0.5/24")}}},
	}
}

func mount(t *testing.T, r *Roots, s runtime.Spec, template string) string {
	t.Helper()
	root, err := r.Mount(context.Background(), s, template)
	must(t, err)
	return root
}

func owner(t *testing.T, p string) uint32 {
	t.Helper()
	var st unix.Stat_t
	must(t, unix.Lstat(p, &st))
	return st.Uid
}

func read(t *testing.T, p string) string {
	t.Helper()
	b, err := os.ReadFile(p)
	must(t, err)
	return string(b)
}

func TestDevicesWorkOnlyInDev(t *testing.T) {
	r, template := fixture(t)
	must(t, os.Mkdir(filepath.Join(template, "dev"), 0o755))
	for _, name := range []string{"dev/null", "bin/null"} {
		must(t, unix.Mknod(filepath.Join(template, name), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))))
	}
	root := mount(t, r, spec(101), template)
	read(t, filepath.Join(runtime.DevMountPoint(root), "null"))
	if _, err := os.ReadFile(filepath.Join(root, "bin/null")); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("a device outside of /dev: %v", err)
	}

	// A link in place of /dev must not lead to a directory of the host.
	linked := t.TempDir()
	must(t, os.Symlink(filepath.Join(template, "dev"), filepath.Join(linked, "dev")))
	if mounted, err := mountinfo.Mounted(runtime.DevMountPoint(mount(t, r, spec(102), linked))); mounted || err != nil {
		t.Errorf("the link was followed: %v", err)
	}
}

func TestMountShiftsAndLayersStayUnshifted(t *testing.T) {
	r, template := fixture(t)
	root := mount(t, r, spec(101), template)
	if again := mount(t, r, spec(101), template); again != root {
		t.Errorf("the second mount is at %s, the first at %s", again, root)
	}
	if got := owner(t, filepath.Join(root, "bin/sh")); got != base {
		t.Errorf("the template's file belongs to %d, want %d", got, base)
	}
	must(t, os.Chown(filepath.Join(root, "bin/sh"), base+33, base+33)) // copied up
	must(t, os.WriteFile(filepath.Join(root, "new"), []byte("x"), 0o644))
	must(t, os.Chown(filepath.Join(root, "new"), base+7, base+7))
	if got := owner(t, filepath.Join(r.path(101, layerDir, upperDir), "bin/sh")); got != 33 {
		t.Errorf("in the layer the file belongs to %d, want 33", got)
	}
	if got := owner(t, filepath.Join(r.path(101, layerDir, upperDir), "new")); got != 7 {
		t.Errorf("in the layer the new file belongs to %d, want 7", got)
	}
	if got := owner(t, filepath.Join(template, "bin/sh")); got != 0 {
		t.Errorf("the template's own file belongs to %d", got)
	}
	other := spec(102)
	other.UIDBase = 5 * base
	if got := owner(t, filepath.Join(mount(t, r, other, template), "bin/sh")); got != 5*base {
		t.Errorf("in another container the file belongs to %d, want %d", got, 5*base)
	}
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(r.dir))
	must(t, err)
	if len(mounts) != 4 {
		t.Errorf("%d mounts for two roots and their layers", len(mounts))
	}
	if st, err := os.Stat(r.path(101)); err != nil || st.Mode().Perm() != 0o700 || owner(t, r.path(101)) != base {
		t.Errorf("others can enter the container's directory: %v %v", st.Mode(), err)
	}
	if st, err := os.Stat(r.path(101, layerDir)); err != nil || st.Mode().Perm() != 0o700 {
		t.Errorf("others can enter the layer: %v %v", st.Mode(), err)
	}
}

func TestUnmountAndRemove(t *testing.T) {
	r, template := fixture(t)
	root := mount(t, r, spec(101), template)
	must(t, os.WriteFile(filepath.Join(root, "kept"), []byte("x"), 0o644))
	must(t, r.Unmount(101))
	must(t, r.Unmount(101))
	root = mount(t, r, spec(101), template)
	if read(t, filepath.Join(root, "kept")) != "x" {
		t.Error("the file did not survive")
	}
	must(t, r.Remove(101))
	must(t, r.Remove(101))
	if _, err := os.Lstat(r.path(101)); err == nil {
		t.Error("the container's directory is still there")
	}
	if read(t, filepath.Join(template, "bin/sh")) != "template" {
		t.Error("the template was damaged")
	}
	if mounted, _ := mountinfo.Mounted(root); mounted {
		t.Error("the root is still mounted")
	}
}

// A crash between the mounts leaves binds behind; nothing may be deleted through them.
func TestRemoveAfterACrash(t *testing.T) {
	r, template := fixture(t)
	must(t, r.openLayer(spec(101)))
	must(t, bindPlain(template, r.path(101, "lower"), 0))
	must(t, bindPlain(r.path(101, layerDir), r.path(101, "up"), 0))
	must(t, r.Remove(101))
	if read(t, filepath.Join(template, "bin/sh")) != "template" {
		t.Error("the template was deleted through its mount")
	}
	must(t, os.MkdirAll(filepath.Join(r.dir, removedPrefix+"101-1/layer"), 0o755))
	open(t, r.dir)
	if _, err := os.Lstat(filepath.Join(r.dir, removedPrefix+"101-1")); err == nil {
		t.Error("what an interrupted Remove left is still there")
	}
}

// A layer stays usable when the inode numbers of its template change.
func TestRenumberedTemplate(t *testing.T) {
	r, template := fixture(t)
	root := mount(t, r, spec(101), template)
	must(t, os.Remove(filepath.Join(root, "bin/sh")))
	must(t, os.WriteFile(filepath.Join(root, "etc/new"), []byte("x"), 0o644))
	must(t, r.Unmount(101))
	other := filepath.Join(t.TempDir(), "other")
	must(t, os.CopyFS(other, os.DirFS(template)))
	root = mount(t, r, spec(101), other)
	if _, err := os.Lstat(filepath.Join(root, "bin/sh")); err == nil {
		t.Error("the removed file came back")
	}
	if read(t, filepath.Join(root, "etc/new")) != "x" {
		t.Error("the new file is lost")
	}
	must(t, r.Unmount(101))
	mount(t, r, spec(101), template)
}

func TestMountRefusesTheHostsIDs(t *testing.T) {
	r, template := fixture(t)
	s := spec(101)
	s.UIDBase = 0
	if _, err := r.Mount(context.Background(), s, template); err == nil {
		t.Error("a root with the host's own ids was mounted")
	}
	if _, err := r.Mount(context.Background(), spec(101), filepath.Join(template, "none")); err == nil {
		t.Error("a template that is not there was mounted")
	}
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(r.dir))
	must(t, err)
	if len(mounts) != 0 {
		t.Errorf("refused mounts left %d mounts", len(mounts))
	}
}

func TestPersonalize(t *testing.T) {
	r, template := fixture(t)
	root := mount(t, r, spec(101), template)
	must(t, r.Personalize(spec(101), root))
	in := func(p string) string { return filepath.Join(root, p) }
	if got := read(t, in("etc/hostname")); got != "web\n" {
		t.Errorf("hostname %q", got)
	}
	if got := read(t, in("etc/hosts")); !strings.Contains(got, "\n127.0.0.1\tlocalhost\n") ||
		!strings.Contains(got, "\n10.77.0.5\tweb\n") {
		t.Errorf("hosts %q", got)
	}
	if got := read(t, in("etc/resolv.conf")); !strings.HasSuffix(got,
		"search vz.test\nnameserver 10.0.0.1\nnameserver 10.0.0.2\n") {
		t.Errorf("resolv.conf %q", got)
	}
	id := read(t, in("etc/machine-id"))
	if len(id) != 33 {
		t.Errorf("machine-id %q", id)
	}
	for _, kind := range []string{"ed25519", "ecdsa"} {
		name := in("etc/ssh/ssh_host_" + kind + "_key")
		key, err := ssh.ParsePrivateKey([]byte(read(t, name)))
		must(t, err)
		public, _, _, _, err := ssh.ParseAuthorizedKey([]byte(read(t, name+".pub")))
		must(t, err)
		if string(public.Marshal()) != string(key.PublicKey().Marshal()) {
			t.Errorf("the halves of the %s key differ", kind)
		}
		if st, err := os.Stat(name); err != nil || st.Mode() != 0o600 {
			t.Errorf("the %s key has mode %v (%v)", kind, st.Mode(), err)
		}
	}
	must(t, filepath.WalkDir(in("etc"), func(p string, _ fs.DirEntry, err error) error {
		if owner(t, p) != base {
			t.Errorf("%s belongs to %d", p, owner(t, p))
		}
		return err
	}))
	key := read(t, in("etc/ssh/ssh_host_ecdsa_key"))
	boot := read(t, in(runtime.BootIDFile))
	must(t, os.Remove(in("etc/ssh/ssh_host_ed25519_key")))
	migrated := spec(101)
	migrated.Hostname = "moved"
	must(t, os.MkdirAll(in("etc/sysconfig"), 0o755))
	// As Red Hat 6 has it.
	must(t, os.WriteFile(in("etc/sysconfig/network"), []byte("NETWORKING=yes\nHOSTNAME=old\n"), 0o644))
	must(t, r.Personalize(migrated, root))
	if read(t, in("etc/machine-id")) != id || read(t, in("etc/ssh/ssh_host_ecdsa_key")) != key {
		t.Error("the container lost its identity")
	}
	if _, err := os.Stat(in("etc/ssh/ssh_host_ed25519_key")); err == nil {
		t.Error("a kind of host key that the owner has removed is back")
	}
	if len(boot) != 37 || read(t, in(runtime.BootIDFile)) == boot {
		t.Errorf("two boots have the ID %q", boot)
	}
	if read(t, in("etc/hostname")) != "moved\n" {
		t.Error("the new hostname was not written")
	}
	if got := read(t, in("etc/sysconfig/network")); got != "NETWORKING=yes\nHOSTNAME=\"moved\"\n" {
		t.Errorf("an old distribution would be called by %q", got)
	}
	other := mount(t, r, spec(102), template)
	must(t, r.Personalize(spec(102), other))
	if read(t, filepath.Join(other, "etc/machine-id")) == id {
		t.Error("two containers share a machine-id")
	}
}

func TestPersonalizeRefusesAnEarlierPreparation(t *testing.T) {
	r, template := fixture(t)
	root := mount(t, r, spec(101), template)
	file := filepath.Join(root, "etc/systemd/system/service.d/zz-vzcluster.conf")
	must(t, os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, nil, 0o644))
	must(t, r.Personalize(spec(101), root)) // the owner has written it
	must(t, unix.Utimes(file, make([]unix.Timeval, 2)))
	if err := r.Personalize(spec(101), root); err == nil || !strings.Contains(err.Error(), "earlier build") {
		t.Error(err)
	}
}

func TestPersonalizeFollowsNoLinkOut(t *testing.T) {
	r, template := fixture(t)
	outside := t.TempDir()
	secret := filepath.Join(outside, "secret")
	must(t, os.WriteFile(secret, []byte("good"), 0o600))
	root := mount(t, r, spec(101), template)
	for _, name := range []string{
		"etc/hostname", "etc/hosts", "etc/machine-id", "etc/hostname.vzcluster-new", "etc/ssh/ssh_host_ecdsa_key",
	} {
		must(t, os.RemoveAll(filepath.Join(root, name)))
		must(t, os.Symlink(secret, filepath.Join(root, name)))
	}
	must(t, os.MkdirAll(filepath.Join(root, "etc/resolv.conf/a/directory"), 0o755))
	must(t, r.Personalize(spec(101), root))
	if read(t, filepath.Join(root, "etc/hostname")) != "web\n" {
		t.Error("the link was not replaced")
	}
	must(t, os.RemoveAll(filepath.Join(root, "etc")))
	must(t, os.Symlink(outside, filepath.Join(root, "etc")))
	if err := r.Personalize(spec(101), root); err == nil {
		t.Error("an /etc that leads out was written to")
	}
	if read(t, secret) != "good" {
		t.Error("the secret was overwritten")
	}
	if list, _ := os.ReadDir(outside); len(list) != 1 {
		t.Errorf("outside there are %v", list)
	}
	bad := spec(101)
	bad.Hostname = "x\n127.0.0.1 bank.example"
	if err := r.Personalize(bad, root); err == nil {
		t.Error("a hostname of two lines was taken")
	}
}

func TestDevices(t *testing.T) {
	r, template := fixture(t)
	s := spec(101)
	root := mount(t, r, s, template)
	in := func(name string) string { return filepath.Join(root, name) }
	s.Devices = []string{"/dev/null", "/dev/net/x"}
	if err := r.Personalize(s, root); err == nil ||
		!strings.Contains(err.Error(), "this host has no device /dev/net/x") {
		t.Errorf("a device that is not there: %v", err)
	}
	must(t, os.MkdirAll(in("dev/net"), 0o755))
	must(t, unix.Mknod(in("dev/net/tun"), unix.S_IFCHR|0o600, int(unix.Mkdev(10, 200))))
	s.Devices = []string{"/dev/null"}
	must(t, r.Personalize(s, root))
	st, err := os.Stat(in("dev/null"))
	must(t, err)
	if st.Mode() != fs.ModeDevice|fs.ModeCharDevice|0o666 || owner(t, in("dev/null")) != base {
		t.Errorf("it is %s of %d", st.Mode(), owner(t, in("dev/null")))
	}
	if _, err := os.Lstat(in("dev/net/tun")); !os.IsNotExist(err) {
		t.Errorf("a device that it may use no more is still there: %v", err)
	}
}

// Directories that were configured while a container runs do not replace those that its checkpoint has mounted.
func TestCheckpointKeepsItsDirectories(t *testing.T) {
	r, template := fixture(t)
	one, other, s := t.TempDir(), t.TempDir(), spec(101)
	s.Mounts = []runtime.DirMount{{Source: one, Path: "/data"}}
	for range 2 {
		mount(t, r, s, template)
	}
	s.Mounts[0].Source = other
	var unable runtime.UnsupportedError
	if _, err := r.Mount(t.Context(), s, template); !errors.As(err, &unable) ||
		!strings.Contains(err.Error(), "restart it first") {
		t.Errorf("another directory in its place: %v", err)
	}
	must(t, r.Unmount(101))
	mount(t, r, s, template)
}

// Files that a container can create below /dev do not block its next start.
func TestUnexpectedDirectoriesInDev(t *testing.T) {
	testenv.NeedRoot(t)
	dir := t.TempDir()
	must(t, os.MkdirAll(filepath.Join(dir, "dev", "\xff", "x"), 0o755))
	must(t, os.MkdirAll(filepath.Join(dir, "dev", strings.Repeat("deep/", 100)), 0o755))
	root, err := os.OpenRoot(dir)
	must(t, err)
	defer root.Close()
	for parent, stays := range map[string]bool{"\xff/x/": false, strings.Repeat("deep/", 20): true} {
		name := "dev/" + parent + "stale"
		must(t, unix.Mknod(filepath.Join(dir, name), unix.S_IFCHR, int(unix.Mkdev(10, 200))))
		must(t, personalizer{root, spec(101)}.devices())
		if _, err := root.Lstat(name); (err == nil) != stays {
			t.Errorf("%q: %v", name, err)
		}
	}
}

// A root that is mounted on the host has the container's IDs, and blocks other uses of the layer until it is unmounted.
func TestMountOnHost(t *testing.T) {
	r, template := fixture(t)
	root := mount(t, r, spec(101), template)
	must(t, os.WriteFile(filepath.Join(root, "file"), []byte("one"), 0o644))
	must(t, os.Chown(filepath.Join(root, "file"), base, base))
	must(t, r.Unmount(101))
	saved := save(t, r)

	at, err := r.MountOnHost(spec(101), template, "", "")
	must(t, err)
	if got := owner(t, filepath.Join(at, "file")); got != 0 {
		t.Errorf("the file of the container's root belongs to %d", got)
	}
	must(t, os.WriteFile(filepath.Join(at, "file"), []byte("two"), 0o644))
	must(t, os.WriteFile(filepath.Join(at, "bin/sh"), []byte("changed"), 0o755))
	var unable runtime.UnsupportedError
	if _, err := r.Mount(t.Context(), spec(101), template); !errors.As(err, &unable) ||
		!strings.Contains(err.Error(), at) {
		t.Errorf("mounted twice: %v", err)
	}
	f, err := os.Open(filepath.Join(at, "file"))
	must(t, err)
	if err := r.UnmountOnHost(101, ""); !errors.As(err, &unable) || !strings.Contains(err.Error(), "still in use") {
		t.Errorf("hidden while it is in use: %v", err)
	}
	must(t, f.Close())
	must(t, r.UnmountOnHost(101, ""))
	must(t, r.UnmountOnHost(101, ""))
	root = mount(t, r, spec(101), template)
	if b, err := os.ReadFile(filepath.Join(root, "file")); string(b) != "two" ||
		owner(t, filepath.Join(root, "bin/sh")) != base {
		t.Errorf("inside it is %q: %v", b, err)
	}

	old, err := r.MountOnHost(spec(101), template, "one", saved) // also while it runs
	must(t, err)
	if b, err := os.ReadFile(filepath.Join(old, "file")); string(b) != "one" {
		t.Errorf("the snapshot has %q: %v", b, err)
	}
	if b, err := os.ReadFile(filepath.Join(old, "bin/sh")); string(b) != "template" {
		t.Errorf("the snapshot has %q of the template: %v", b, err)
	}
	if err := os.WriteFile(filepath.Join(old, "file"), nil, 0o644); !errors.Is(err, unix.EROFS) {
		t.Errorf("the snapshot can be written to: %v", err)
	}
	must(t, r.Remove(101))
	if _, err := os.Lstat(old); !os.IsNotExist(err) {
		t.Errorf("something is left over: %v", err)
	}
}
