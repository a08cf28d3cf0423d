package template

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// debianLike returns an archive with the parts of a Debian tree that prepare examines.
func debianLike() []byte {
	return templatetest.Tar(
		templatetest.Dir("./"), templatetest.Symlink("./sbin", "usr/sbin"), templatetest.Symlink("./lib", "usr/lib"),
		templatetest.Symlink("./bin", "usr/bin"),
		templatetest.Symlink("./usr/sbin/init", "/lib/systemd/systemd"),
		templatetest.File("./usr/lib/systemd/systemd", "elf"),
		templatetest.File("./usr/lib/systemd/system/systemd-udevd.service", "[Unit]"),
		templatetest.File("./usr/share/zoneinfo/Etc/UTC", "TZif2"), templatetest.Dir("./etc/"),
		templatetest.Symlink("./etc/localtime", "/usr/share/zoneinfo/Etc/UTC"),
		templatetest.File("./etc/machine-id", "0123456789abcdef0123456789abcdef\n"),
		templatetest.File("./var/lib/dbus/machine-id", "0123456789abcdef0123456789abcdef\n"),
		templatetest.File("./var/lib/systemd/random-seed", "seed"),
		templatetest.File("./var/lib/cloud/seed/nocloud-net/user-data", "secret"),
		templatetest.File("./etc/ssh/sshd_config", "UsePAM yes"),
		templatetest.File("./etc/ssh/ssh_host_rsa_key", "secret"),
		templatetest.File("./etc/ssh/ssh_host_rsa_key.pub", "key"),
		templatetest.Symlink("./etc/systemd/system/tmp.mount", "/usr/share/systemd/tmp.mount"),
	)
}

func TestPrepareSystemd(t *testing.T) {
	needRoot(t)
	info, tree := mustImport(t, open(t), debianLike())
	if !info.Systemd || !slices.Equal(info.Init, []string{"/sbin/init"}) {
		t.Errorf("systemd %v, init %q", info.Systemd, info.Init)
	}
	for name, want := range map[string]string{
		"etc/localtime": "/usr/share/zoneinfo/Etc/UTC", "etc/systemd/system/tmp.mount": "/usr/share/systemd/tmp.mount",
	} {
		if to, _ := os.Readlink(filepath.Join(tree, name)); to != want {
			t.Errorf("%s points to %q", name, to)
		}
	}
	if got, _ := filepath.Glob(filepath.Join(tree, "etc/systemd/*/*")); len(got) != 1 {
		t.Errorf("/etc/systemd holds %v", got)
	}
	for name, want := range map[string]string{
		"etc/machine-id": "", "etc/ssh/sshd_config": "UsePAM yes",
	} {
		if got, err := os.ReadFile(filepath.Join(tree, name)); err != nil || string(got) != want {
			t.Errorf("%s holds %q (%v), want %q", name, got, err, want)
		}
	}
	if to, _ := os.Readlink(filepath.Join(tree, "var/lib/dbus/machine-id")); to != "/etc/machine-id" {
		t.Errorf("dbus has a machine-id of its own: %q", to)
	}
	if got := entries(t, filepath.Join(tree, "etc/ssh")); !slices.Equal(got, []string{"sshd_config"}) {
		t.Errorf("/etc/ssh holds %v", got)
	}
	if got := entries(t, filepath.Join(tree, "var/lib/cloud")); len(got) > 0 {
		t.Errorf("/var/lib/cloud holds %v", got)
	}
	for _, s := range info.Prepared {
		if !strings.HasSuffix(s, ".") || strings.Contains(s, "\n") {
			t.Errorf("%q is no sentence", s)
		}
	}
	other, _ := mustImport(t, open(t), debianLike())
	if !slices.Equal(other.Prepared, info.Prepared) {
		t.Error("the same archive was prepared in two ways")
	}
}

func TestGivenInit(t *testing.T) {
	needRoot(t)
	s := open(t)
	info, err := s.Import(context.Background(), bytes.NewReader(debianLike()),
		ImportOptions{Init: []string{"/usr/bin/app", "-x"}})
	must(t, err)
	if info.Systemd || !slices.Equal(info.Init, []string{"/usr/bin/app", "-x"}) {
		t.Errorf("systemd %v, init %q", info.Systemd, info.Init)
	}
	again, err := s.Info(info.Digest)
	must(t, err)
	if !slices.Equal(again.Init, info.Init) {
		t.Errorf("the store remembers %q", again.Init)
	}
}

// An old system may have systemd installed but use another init.
func TestPrepareSysvinit(t *testing.T) {
	needRoot(t)
	info, tree := mustImport(t, open(t), templatetest.Tar(
		templatetest.Dir("./"), templatetest.File("./sbin/init", "elf"),
		templatetest.File("./lib/systemd/systemd", "elf"),
		templatetest.File("./etc/inittab",
			"id:2:initdefault:\n#2:23:respawn:/sbin/getty tty2\n1:2345:respawn:/sbin/mingetty "+
				"tty1\nsv:2:respawn:/usr/bin/svscanboot\n"),
	))
	if info.Systemd || !slices.Equal(info.Init, []string{"/sbin/init"}) {
		t.Errorf("systemd %v, init %q", info.Systemd, info.Init)
	}
	for name, want := range map[string]string{
		"inittab": "id:2:initdefault:\n#2:23:respawn:/sbin/getty tty2\n#1:2345:respawn:/sbin/mingetty " +
			"tty1\nsv:2:respawn:/usr/bin/svscanboot\n",
	} {
		if got, err := os.ReadFile(filepath.Join(tree, "etc", name)); err != nil || string(got) != want {
			t.Errorf("%s holds %q, %v; want %q", name, got, err, want)
		}
	}
	for name, want := range map[string]uint64{"console": unix.Mkdev(1, 3), "ptmx": unix.Mkdev(5, 2)} {
		var st unix.Stat_t
		if err := unix.Lstat(filepath.Join(tree, "dev", name), &st); err != nil || st.Rdev != want ||
			st.Mode&0o777 != 0o666 {
			t.Errorf("/dev/%s is %d:%d with mode %o, %v", name, unix.Major(st.Rdev), unix.Minor(st.Rdev), st.Mode, err)
		}
	}
}

func TestBuildBusybox(t *testing.T) {
	needRoot(t)
	if _, err := staticBusybox(); err != nil {
		testenv.Missing(t, err)
	}
	o := BuildOptions{CacheDir: t.TempDir(), Log: &bytes.Buffer{}}
	path, err := Build(context.Background(), "busybox", o)
	must(t, err)
	again, err := Build(context.Background(), "busybox", o)
	must(t, err)
	if again != path {
		t.Errorf("the second build is at %s, the first at %s", again, path)
	}
	archive, err := os.ReadFile(path)
	must(t, err)
	info, tree := mustImport(t, open(t), archive)
	if info.Systemd || !slices.Equal(info.Init, []string{"/sbin/init"}) {
		t.Errorf("systemd %v, init %q", info.Systemd, info.Init)
	}
	if to, _ := os.Readlink(filepath.Join(tree, "sbin/init")); to != "/bin/busybox" {
		t.Errorf("/sbin/init points to %q", to)
	}
	if _, err := os.Lstat(filepath.Join(tree, "bin/sh")); err != nil {
		t.Error(err)
	}
}

func TestBuildRejectsInvalidInput(t *testing.T) {
	o := BuildOptions{CacheDir: t.TempDir(), Include: []string{"nginx", "--hook=rm"}}
	for _, name := range []string{"debian-12", "debian-99", ""} {
		if _, err := Build(context.Background(), name, o); err == nil {
			t.Errorf("%q was built", name)
		}
	}
}

// A cached archive is reused. The key is the suite and the packages, in any order.
func TestBuildUsesTheCache(t *testing.T) {
	var log bytes.Buffer
	o := BuildOptions{CacheDir: t.TempDir(), Include: []string{"nginx", "redis-server"}, Log: &log}
	packages := append(slices.Clone(basePackages), "nginx", "redis-server")
	slices.Sort(packages)
	want := cachePath(o.CacheDir, "debian-12", append(packages, "bookworm", recipeVersion)...)
	must(t, os.WriteFile(want, []byte("archive"), 0o600))
	o.Include = []string{"redis-server", "nginx", "dbus"}
	got, err := Build(context.Background(), "debian-12", o)
	must(t, err)
	if got != want || !strings.Contains(log.String(), "built 0 seconds ago") {
		t.Errorf("got %s, want %s; it said %q", got, want, log.String())
	}
}

func TestTarDir(t *testing.T) {
	needRoot(t)
	dir := t.TempDir()
	in := func(p string) string { return filepath.Join(dir, p) }
	must(t, os.MkdirAll(in("bin"), 0o755))
	must(t, os.WriteFile(in("bin/sh"), []byte("shell"), 0o755))
	must(t, os.Link(in("bin/sh"), in("bin/dash")))
	must(t, os.Symlink("/bin/sh", in("bin/ash")))
	must(t, os.Chown(in("bin/sh"), 12, 34))
	must(t, unix.Chmod(in("bin/sh"), 0o4755))
	must(t, unix.Setxattr(in("bin/sh"), "user.note", []byte("kept"), 0))
	must(t, unix.Mknod(in("socket"), unix.S_IFSOCK|0o600, 0))
	must(t, unix.Mknod(in("disk"), unix.S_IFBLK|0o600, int(unix.Mkdev(8, 0))))
	var first, second bytes.Buffer
	must(t, TarDir(context.Background(), dir, &first))
	must(t, TarDir(context.Background(), dir, &second))
	if !bytes.Equal(first.Bytes(), second.Bytes()) {
		t.Error("two archives of the same tree differ")
	}
	_, tree := mustImport(t, open(t), first.Bytes())
	sh := stat(t, filepath.Join(tree, "bin/sh"))
	if sh.Uid != 12 || sh.Gid != 34 || sh.Mode&0o7777 != 0o4755 || sh.Nlink != 2 {
		t.Errorf("bin/sh: %d:%d %o, %d links", sh.Uid, sh.Gid, sh.Mode, sh.Nlink)
	}
	buf := make([]byte, 10)
	if n, _ := unix.Getxattr(filepath.Join(tree, "bin/sh"), "user.note", buf); string(buf[:max(n, 0)]) != "kept" {
		t.Error("the attribute is lost")
	}
	if to, _ := os.Readlink(filepath.Join(tree, "bin/ash")); to != "/bin/sh" {
		t.Errorf("bin/ash points to %q", to)
	}
	for _, name := range []string{"socket", "disk"} {
		if _, err := os.Lstat(filepath.Join(tree, name)); err == nil {
			t.Errorf("the %s was packed", name)
		}
	}
}
