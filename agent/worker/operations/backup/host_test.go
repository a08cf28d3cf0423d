package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/rootfs"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/template"
	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mounttest"
)

func TestMain(m *testing.M) { os.Exit(mounttest.Run(m.Run)) }

var must = testenv.Must

// host has real disks, overlays, templates and restic, but runs no processes in its containers.
type host struct {
	*Repositories
	t      *testing.T
	dir    string
	roots  *rootfs.Roots
	images *template.Store
}

type idle struct{ worker.Checkpointer }

func (idle) WhileFrozen(_ context.Context, _ int, do func() error) error { return do() }

func newHost(t *testing.T) *host {
	testenv.NeedRoot(t)
	program := config.FindProgram("restic")
	testenv.NeedPrograms(t, program, "setfacl", "setcap")
	h := &host{t: t, dir: filepath.Join(t.TempDir(), "data [*]")}
	disks, volatile := storage.Images{Thin: true}, []runtime.Dir{{Path: "run"}}
	var err error
	h.images, err = template.Open(filepath.Join(h.dir, "templates"))
	must(t, err)
	h.roots, err = rootfs.New(rootfs.Config{Dir: filepath.Join(h.dir, "containers"), Storage: disks})
	must(t, err)
	layers := rootfs.NewLayers(h.roots, volatile)
	h.Repositories = &Repositories{
		Host: "host1", Dir: filepath.Join(h.dir, "backup"), Restic: program, Templates: h.images,
		Runtime: worker.Runtime{
			Disks: layers, Layers: layers, Images: disks, Checkpointer: idle{}, TemplateRoot: h.images.Path,
			Volatile: volatile,
		},
	}
	t.Cleanup(func() {
		if left, _ := os.ReadDir(filepath.Join(h.Dir, workDirs)); len(left) > 0 {
			t.Errorf("temporary directories remain: %v", left)
		}
		must(t, unmountBelow(h.dir))
	})
	return h
}

func (h *host) newTarget() *cluster.BackupTarget {
	target := &cluster.BackupTarget{
		Name: "nas", URL: h.t.TempDir(), Secrets: cluster.BackupSecrets{Password: "password"},
	}
	var err error
	target.Repository, _, err = h.Open(h.t.Context(), target)
	must(h.t, err)
	return target
}

// container has a volume on /srv/data.
type container struct {
	needsFlush bool // a view that a slow disk kept from being flushed is taken again
	*host
	spec     runtime.Spec
	manifest *cluster.Manifest
	root     string
}

func (h *host) container(id int, m *cluster.Manifest) *container {
	return &container{host: h, manifest: m, spec: runtime.Spec{
		ID: id, UIDBase: uint32(id) * runtime.UIDs, Template: m.Template.Digest,
		Limits: runtime.Limits{Disk: runtime.Space{Bytes: 32 << 20}},
		Mounts: []runtime.DirMount{{Source: fmt.Sprint("data.", id), Path: "/srv/data", Size: 16 << 20}},
	}}
}

func (h *host) newContainer() *container { return h.containerWithProgram(256 << 10) }

// containerWithProgram returns a container whose template has a file of random bytes.
func (h *host) containerWithProgram(size int) *container {
	dir, file, link := templatetest.Dir, templatetest.File, templatetest.Hardlink
	private := dir("opt/private")
	private.Mode, private.Uid = 0o710, 33
	private2 := private
	private2.Name = "lib/a/private"
	random := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // the same on every host
	info, err := h.images.Import(h.t.Context(), bytes.NewReader(templatetest.Tiny(
		dir("opt"), private, dir("opt/deleted"), dir("opt/replaced"), dir("srv"), dir("srv/data"), dir("run"),
		file("opt/kept", "template"), file("opt/changed", "template"), file("opt/gone", "template"),
		file("opt/moved", "template"),
		file("opt/deleted/file", "template"), file("opt/replaced/old", "template"),
		templatetest.Symlink("short", "/opt"),
		file("opt/a1", "a"), link("opt/a2", "opt/a1"), link("opt/private/a3", "opt/a1"),
		link("opt/replaced/a4", "opt/a1"),
		file("opt/b1", "b"), link("opt/private/b2", "opt/b1"), link("opt/private/b3", "opt/b1"),
		file("opt/c1", "c"), link("opt/c2", "opt/c1"), file("bin/program", string(random)),
		dir("lib/a"), dir("lib/a/inner"), private2, dir("lib/b"), file("lib/a/gone", "template"),
		file("lib/a/inner/f", "inner"),
		file("lib/b/f", "b"), link("lib/a/private/a5", "opt/a1"), link("lib/a/inner/a6", "opt/a1"),
	)), template.ImportOptions{})
	must(h.t, err)
	c := h.container(101, &cluster.Manifest{
		Version: formatversion.First,
		Backup:  cluster.Backup{Kind: cluster.BackupOfContainer, Name: "web", Container: 101},
		Container: &cluster.Container{Spec: cluster.Spec{Name: "web", Mounts: []cluster.Mount{
			{Volume: "data", Source: "data.101", Path: "/srv/data"}, {Source: "/shared", Path: "/mnt/host"},
		}}, Status: cluster.Status{Digest: info.Digest}},
		Template: &cluster.Template{Name: "tiny", Digest: info.Digest, Size: info.Size},
		Volumes:  []cluster.Volume{{Name: "data", Source: "data.101"}},
	})
	c.mount()
	return c
}

func (c *container) mount() {
	template, err := c.images.Path(c.spec.Template)
	must(c.t, err)
	c.root, err = c.roots.Mount(c.t.Context(), c.spec, template)
	must(c.t, err)
	at := filepath.Join(c.root, "srv/data")
	must(c.t, unix.Mount(runtime.MountPoint(c.root, c.spec.Mounts[0]), at, "", unix.MS_BIND, ""))
	for _, at := range []string{c.root, at} { // the comparison must not change what it compares
		must(c.t, unix.Mount("", at, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_NOATIME, ""))
	}
	c.t.Cleanup(func() { must(c.t, errors.Join(loop.Unmount(at), c.roots.Unmount(c.spec.ID))) })
}

// command returns a program that runs in the container's root directory and with its user IDs.
func (c *container) command(program string, args ...string) *exec.Cmd {
	root, err := os.Open(c.root)
	must(c.t, err)
	c.t.Cleanup(func() { root.Close() })
	cmd := exec.Command(program, args...)
	ids := []syscall.SysProcIDMap{{ContainerID: 0, HostID: int(c.spec.UIDBase), Size: runtime.UIDs}}
	cmd.Dir, cmd.SysProcAttr = fmt.Sprint("/proc/self/fd/", root.Fd()), &unix.SysProcAttr{
		Cloneflags: unix.CLONE_NEWUSER, UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true,
		Credential: &syscall.Credential{},
	}
	return cmd
}

func (c *container) sh(script string) string {
	c.t.Helper()
	out, err := c.command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		c.t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

func (c *container) take(target *cluster.BackupTarget) *captured {
	c.t.Helper()
	c.manifest.Backup.Time = time.Now()
	for tries := 1; ; tries++ {
		taken, err := c.capture(c.t.Context(), target, c.manifest, c.spec)
		if must(c.t, err); taken.view.Flushed || !c.needsFlush || tries == 20 {
			return taken
		}
		must(c.t, taken.close())
	}
}

func (c *container) backUp(target *cluster.BackupTarget) (id string, added int64) {
	c.t.Helper()
	taken := c.take(target)
	id, added, err := c.upload(c.t.Context(), target, taken, nil)
	must(c.t, errors.Join(err, taken.close()))
	return id, added
}

func (c *container) export() []byte {
	c.t.Helper()
	var out bytes.Buffer
	taken := c.take(nil)
	must(c.t, errors.Join(taken.export(c.t.Context(), &out, func(int64, int64) {}), taken.close()))
	return out.Bytes()
}

func (c *container) restoreFrom(from source) error {
	return c.restore(c.t.Context(), from, c.spec, map[string]string{"data": c.spec.Mounts[0].Source}, &progress{})
}

func (c *container) importFile(content []byte) error {
	f, err := openFile(bytes.NewReader(content), c.Repositories)
	must(c.t, err)
	defer f.plain.Close()
	return c.restoreFrom(f)
}

// view describes each file below a path as the container sees it.
func (c *container) view(top string) map[string]string {
	c.t.Helper()
	unix.Sync() // delayed allocation changes the number of blocks
	all, names := map[string]string{}, map[[2]uint64][]string{}
	must(c.t, filepath.WalkDir(filepath.Join(c.root, top), func(path string, _ fs.DirEntry, err error) error {
		name := strings.TrimPrefix(path, c.root)
		var st unix.Stat_t
		if err = errors.Join(err, unix.Lstat(path, &st)); err != nil || strings.HasPrefix(name, "/run/") {
			return err
		}
		all[name] = fmt.Sprintf("mode %o owner %d:%d mtime %v %s", st.Mode, st.Uid-c.spec.UIDBase,
			st.Gid-c.spec.UIDBase, st.Mtim, c.xattrs(path))
		switch st.Mode & unix.S_IFMT {
		case unix.S_IFDIR:
			return nil
		case unix.S_IFLNK:
			target, _ := os.Readlink(path)
			all[name] += " to " + target
		case unix.S_IFREG:
			all[name] += fmt.Sprintf(" atime %v size %d %s", st.Atim, st.Size, c.contents(path))
		}
		id := [2]uint64{st.Dev, st.Ino}
		names[id] = append(names[id], name)
		all[name] += fmt.Sprint(" links ", st.Nlink)
		return nil
	}))
	for _, group := range names {
		for _, name := range group {
			all[name] += " first name " + group[0]
		}
	}
	return all
}

// xattrs leaves out the IDs in ACLs and capabilities, which the host sees shifted. TestRestoreIsExact lists them
// inside.
func (c *container) xattrs(path string) string {
	buffer := make([]byte, 64<<10)
	n, err := unix.Llistxattr(path, buffer)
	must(c.t, err)
	names := strings.Split(string(buffer[:n]), "\x00")
	for i, name := range names {
		if strings.HasPrefix(name, "user.") {
			n, err := unix.Lgetxattr(path, name, buffer)
			must(c.t, err)
			names[i] += "=" + string(buffer[:n])
		}
	}
	slices.Sort(names)
	return fmt.Sprintf("%q", names)
}

// contents returns the positions of a file's holes, and a hash of its data.
func (c *container) contents(path string) string {
	f, err := os.OpenFile(path, unix.O_NOATIME, 0)
	must(c.t, err)
	defer f.Close()
	must(c.t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)) // cached pages of preallocated space count as data
	var ranges [][2]int64
	for at := int64(0); ; at = ranges[len(ranges)-1][1] {
		start, err := f.Seek(at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			break
		}
		end, err2 := f.Seek(start, unix.SEEK_HOLE)
		must(c.t, errors.Join(err, err2))
		ranges = append(ranges, [2]int64{start, end})
	}
	sum := sha256.New()
	for _, r := range ranges {
		data := make([]byte, r[1]-r[0])
		_, err := f.ReadAt(data, r[0])
		must(c.t, err)
		sum.Write(data)
	}
	return fmt.Sprintf("data at %v hash %.8x", ranges, sum.Sum(nil))
}

func compare(t *testing.T, want, got map[string]string) {
	t.Helper()
	all := maps.Clone(want)
	maps.Copy(all, got)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if want[name] != got[name] {
			t.Errorf("%q:\n was %.600s\n is  %.600s", name, want[name], got[name])
		}
	}
}
