package engine_test

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine"
	"github.com/vzcluster/vzcluster/runtime/rootfs/access"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// describeFiles returns what a restore must keep of the files below directories of the container.
func (h *host) describeFiles(dirs ...string) map[string]string {
	h.Helper()
	root := proc.Path(h.pid(), "root")
	found := map[string]string{}
	buffer := make([]byte, 4096)
	describe := func(path string, d fs.DirEntry, err error) error {
		var st unix.Stat_t
		must(h.T, errors.Join(err, unix.Lstat(path, &st)))
		target, _ := os.Readlink(path)
		text := fmt.Sprintln(st.Ino, st.Mode, st.Nlink, st.Uid, st.Gid, st.Size, st.Blocks, st.Mtim, target)
		if d.Type().IsRegular() {
			data, err := os.ReadFile(path)
			must(h.T, err)
			text += fmt.Sprintln(crc32.ChecksumIEEE(data))
		}
		n, err := unix.Llistxattr(path, buffer)
		must(h.T, err)
		for _, name := range slices.Sorted(strings.SplitSeq(string(buffer[:n]), "\x00")) {
			n, _ := unix.Lgetxattr(path, name, buffer)
			text += fmt.Sprintln(name, buffer[:max(n, 0)])
		}
		found[strings.TrimPrefix(path, root)] = text
		return nil
	}
	for _, dir := range dirs {
		must(h.T, filepath.WalkDir(root+dir, describe))
	}
	return found
}

// changeAtRandom changes files below a directory. Many of its calls fail, such as those on a missing file.
func changeAtRandom(dir string, uid int, random *rand.Rand) {
	pick := func() string {
		path := dir
		for range 1 + random.IntN(3) {
			path += "/" + []string{"a", "b", "c", "d", "\xff\n"}[random.IntN(5)]
		}
		return path
	}
	acl := []byte("\x02\x00\x00\x00\x01\x00\x07\x00\xff\xff\xff\xff\x02\x00\x04\x00\x07\x00\x10\x00" + // for user 7
		"\x04\x00\x05\x00\xff\xff\xff\xff\x10\x00\x05\x00\xff\xff\xff\xff\x20\x00\x00\x00\xff\xff\xff\xff")
	capability := []byte("\x01\x00\x00\x03\x00\x20" + strings.Repeat("\x00", 16) + "\x10\x00")
	withFile := func(change func(fd int)) error {
		fd, err := unix.Open(pick(), unix.O_WRONLY|unix.O_CREAT|unix.O_NONBLOCK|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o644)
		if err != nil {
			return err
		}
		change(fd)
		return unix.Close(fd)
	}
	size := func() int64 { return random.Int64N(200_000) }
	write := func(fd int) { _, _ = unix.Pwrite(fd, bytes.Repeat([]byte{byte(size())}, int(size())), size()) }
	punch := func(fd int) {
		_ = unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, size(), size())
	}
	changes := []func() error{
		func() error { return os.MkdirAll(pick(), 0o755) },
		func() error { return os.MkdirAll(pick(), 0o700) },
		func() error { return os.Remove(pick()) },
		func() error { return os.Remove(pick()) },
		func() error { return unix.Rename(pick(), pick()) },
		func() error { return unix.Renameat2(0, pick(), 0, pick(), unix.RENAME_EXCHANGE) },
		func() error { return os.Link(pick(), pick()) },
		func() error { return os.Symlink("missing", pick()) },
		func() error { return unix.Mknod(pick(), []uint32{unix.S_IFIFO, unix.S_IFSOCK}[size()%2], 0) },
		func() error { return unix.Chmod(pick(), random.Uint32N(0o10000)) },
		func() error { return os.Lchown(pick(), uid+random.IntN(9), uid+random.IntN(9)) },
		func() error { return os.Truncate(pick(), size()) },
		func() error { return withFile(write) },
		func() error { return withFile(punch) },
		func() error { return unix.Lsetxattr(pick(), "system.posix_acl_access", acl, 0) },
		func() error { return unix.Lsetxattr(pick(), "system.posix_acl_default", acl, 0) },
		func() error { return unix.Lsetxattr(pick(), "security.capability", capability, 0) },
		func() error { return unix.Lsetxattr(pick(), "user.a", acl[:size()%9], 0) },
		func() error { return unix.Lremovexattr(pick(), "user.a") },
	}
	for range 100 {
		_ = changes[random.IntN(len(changes))]()
	}
}

// mapFile maps the first page of a file, and reads it, so that a later write causes no page fault.
func mapFile(t *testing.T, path string) []byte {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	defer f.Close()
	page, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_POPULATE)
	must(t, err)
	return page
}

// The files change between the rounds and during them. The second restore has only the images, as after a crash.
func TestTmpfsMovesInRounds(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	s.Limits.RAM = 256 << 20
	must(t, h.Lifecycle.Start(ctx, s))
	h.run(`set -e; mkdir /gone /new; mount -t tmpfs tmpfs /gone; mount -t tmpfs -o size=99m,uid=3 own /tmp; cd /dev/shm
		head -c 33554432 /dev/urandom >large; head -c 99999 large | tee mapped >unmapped; fallocate -l 99999 reserved`)
	inside := proc.Path(h.pid(), "root")
	mapped := mapFile(t, inside+"/dev/shm/mapped")
	unmapped := mapFile(t, inside+"/dev/shm/unmapped")
	images := filepath.Join(h.dir, "images")
	must(t, os.Mkdir(images, 0o755))

	random := rand.New(rand.NewPCG(1, 2))
	change := func() error {
		return osthread.RunAsOwner(s.UIDBase, func() error {
			for i := range 10 {
				changeAtRandom(fmt.Sprint(inside, "/tmp/", i), int(s.UIDBase), random)
			}
			return nil
		})
	}
	rounds := make([]bytes.Buffer, 6)
	for i := range rounds {
		changed := make(chan error, 1)
		go func() { changed <- change() }()
		_, err := h.Migration.SendTmpfs(ctx, s, images, &rounds[i])
		must(t, errors.Join(err, <-changed))
	}
	must(t, change())
	h.run("umount /gone; mount -t tmpfs tmpfs /new; echo new >/new/f; mv /dev/shm/large /dev/shm/renamed")
	mapped[0]++
	unmapped[0]++
	must(t, unix.Munmap(unmapped))

	const listMounts = `grep -E ' /(run|run/lock|dev/shm|tmp|new) ' /proc/mounts | sort`
	dirs := []string{"/run", "/dev/shm", "/tmp", "/new"}
	wantMounts := h.run(listMounts)
	want := h.describeFiles(dirs...)
	root, err := h.Lifecycle.Root(ctx, s)
	must(t, err)
	must(t, h.Checkpointer.Freeze(ctx, s.ID))
	must(t, errorOf(h.Migration.Checkpoint(s, root, images, nil, nil)))
	must(t, unix.Munmap(mapped))
	last, err := os.Stat(filepath.Join(images, "vz-tmpfs-6.img"))
	must(t, err)
	if last.Size() >= 32<<20 {
		t.Errorf("the dump has saved %d bytes", last.Size())
	}

	for _, received := range [][]bytes.Buffer{rounds, nil} {
		must(t, h.Lifecycle.Kill(ctx, s.ID))
		must(t, h.Migration.PrepareRestore(ctx, s, images))
		for i := range received {
			must(t, h.Migration.ReceiveTmpfs(s, images, &received[i]))
		}
		must(t, errorOf(h.Migration.Restore(ctx, s, images)))
		must(t, h.Migration.Resume(ctx, s, func() {}))
		if diff := cmp.Diff(want, h.describeFiles(dirs...)); diff != "" {
			t.Errorf("the files differ:\n%s", diff)
		}
		if got := h.run(listMounts); got != wantMounts {
			t.Errorf("the mounts were\n%s\nand are\n%s", wantMounts, got)
		}
		if usage, err := h.cfg.Cgroups.Usage(s.ID); err != nil || usage.Own < 32<<20 {
			t.Errorf("the container is charged with %d bytes: %v", usage.Own, err)
		}
		h.run("mount -o remount,size=200m tmpfs /dev/shm && rm /dev/shm/renamed")
	}
}

func TestKindsOfTmpfsAreKept(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run(`set -e; mkdir /ram /ro /whole /a /b /full /unlimited
		mount -t ramfs ramfs /ram; echo ram >/ram/f; mount -o remount,ro /ram
		mount -t tmpfs tmpfs /ro; echo ro >/ro/f; mount -o remount,ro tmpfs /ro
		mount -t tmpfs -o size=4k,nr_inodes=2 tmpfs /full; echo full >/full/f
		mount -t tmpfs -o size=0,nr_inodes=0,noatime tmpfs /unlimited; truncate -s 900G /unlimited/sparse
		mount -t tmpfs tmpfs /whole; mkdir -p /whole/a /whole/x/b; echo part >/whole/a/f; ln /whole/a/f /whole/x/b/f
		mount -o bind /whole/a /a; mount -o bind /whole/x/b /b; umount /whole
		mkdir /run/d; echo hidden >/run/d/f; mount -o bind /etc /run/d`)
	const state = `cat /ram/f /ro/f /full/f /a/f /b/f; stat -c '%i %h %s' /a/f /b/f /unlimited/sparse
		grep -E ' /(ram|ro|a|b|full|unlimited) ' /proc/self/mountinfo | cut -d ' ' -f 4- | sed 's/shared:[0-9]*//' | sort`
	want := h.run(state)
	for range 2 {
		must(t, h.Suspender.Suspend(t.Context(), s))
		must(t, h.Lifecycle.Start(t.Context(), s))
	}
	if got := h.run(state); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	got := h.run("umount /run/d; echo $(cat /run/d/f; stat -c %a /run /run/lock /dev/shm; stat -f -c %T /run /dev/shm)")
	if got != "hidden 755 1777 1777 tmpfs tmpfs" {
		t.Errorf("got %q", got)
	}
}

func TestOpenFilesInTmpfsAreKept(t *testing.T) {
	h, s := newHost(t)
	h.enterState(s, "tmpfs")
	h.checkStateAfterRestores(s)
}

func TestPartlyListedTmpfsIsRefused(t *testing.T) {
	h, s := newHost(t)
	h.enterState(s, "listing")
	if err := h.Suspender.Suspend(t.Context(), s); err == nil || !strings.Contains(err.Error(), "is listing /run") {
		t.Errorf("got %v", err)
	}
}

// Only the container's own ids may create files in its tmpfs.
func TestHostWritesIntoTmpfs(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	root, err := access.Open(proc.Path(h.pid(), "root"), s.UIDBase)
	must(t, err)
	defer root.Close()
	var archive bytes.Buffer
	must(t, root.Pack("/etc/passwd", &archive))
	must(t, root.Unpack("/run", &archive, runtime.UnpackOptions{}))
	h.run("cmp /etc/passwd /run/passwd")
}

// useInodes advances the inode counter of the container's /dev/shm.
func (h *host) useInodes(s runtime.Spec, count int) {
	dir, err := os.Open(proc.Path(h.pid(), "root/dev/shm"))
	must(h.T, err)
	defer dir.Close()
	must(h.T, osthread.RunAsOwner(s.UIDBase, func() error {
		for range count {
			fd, err := unix.Openat(int(dir.Fd()), ".", unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0)
			if err != nil {
				return err
			}
			unix.Close(fd)
		}
		return nil
	}))
}

func TestRoundAdvancesTheInodeCounter(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	must(t, h.Lifecycle.Start(ctx, s))
	h.useInodes(s, 5000)
	images := filepath.Join(h.dir, "images")
	must(t, os.Mkdir(images, 0o755))
	var round bytes.Buffer
	_, err := h.Migration.SendTmpfs(ctx, s, images, &round)
	must(t, err)
	root, err := h.Lifecycle.Root(ctx, s)
	must(t, err)
	must(t, h.Checkpointer.Freeze(ctx, s.ID))
	must(t, errorOf(h.Migration.Checkpoint(s, root, images, nil, nil)))

	must(t, h.Lifecycle.Kill(ctx, s.ID))
	must(t, h.Migration.PrepareRestore(ctx, s, images))
	must(t, h.Migration.ReceiveTmpfs(s, images, &round))
	must(t, errorOf(h.Migration.Restore(ctx, s, images)))
	must(t, h.Migration.Resume(ctx, s, func() {}))
	h.run("touch /dev/shm/f; test $(stat -c %i /dev/shm/f) -gt 4000")
}

func TestHighInodeNumberIsKept(t *testing.T) {
	testenv.NeedLong(t)
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.useInodes(s, 1<<20)
	want := h.run("touch /dev/shm/f; stat -c %i /dev/shm/f")
	must(t, h.Suspender.Suspend(t.Context(), s))
	must(t, h.Lifecycle.Start(t.Context(), s))
	if got := h.run("stat -c %i /dev/shm/f"); got != want {
		t.Errorf("inode %s has become %s", want, got)
	}
}

func TestPreflightFindsTakenDeviceOfTmpfs(t *testing.T) {
	testenv.NeedOpenFiles(t, 2<<10)
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run("echo x >/dev/shm/log; exec 3</dev/shm/log 4>/run/a.pid; setsid sleep 600 </dev/null >/dev/null 2>&1 &")
	need, err := h.Preflight.Requirements(s)
	must(t, err)
	if len(need.Identity.Tmpfs) != 1 {
		t.Fatalf("it needs the numbers %v", need.Identity.Tmpfs)
	}
	need.Identity.Root = 1700 // a free number
	err = h.Preflight.CheckIdentity(s.ID, *need.Identity, s.Template)
	if err == nil || !strings.Contains(err.Error(), "of a tmpfs") {
		t.Errorf("got %v", err)
	}
}

func TestCopyWaitsForTheMountsOfTheBoot(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run(`setsid sh -c 'sleep 0.5; mount -t tmpfs tmpfs /tmp
		echo "systemd[1]: Reached target sysinit.target" >>/dev/kmsg' </dev/null >/dev/null 2>&1 &`)
	s.Systemd = true
	h.cfg.OpenRoot = func(root string, uid uint32) (runtime.Inside, error) { return access.Open(root, uid) }
	must(t, engine.New(h.cfg).RootFS.WithRootFS(t.Context(), s, func(root runtime.Inside) error {
		var archive bytes.Buffer
		must(t, root.Pack("/etc/passwd", &archive))
		return root.Unpack("/tmp", &archive, runtime.UnpackOptions{Dropped: func(note string) { t.Error(note) }})
	}))
	h.run("grep -q ' /tmp ' /proc/mounts && cmp /etc/passwd /tmp/passwd")
}

// A round leaves a file system with many files to the dump, which refuses one whose names need too much memory.
func TestTmpfsWithManyFiles(t *testing.T) {
	testenv.NeedLong(t)
	h, s := newHost(t)
	ctx := t.Context()
	s.Limits.RAM = 256 << 20
	must(t, h.Lifecycle.Start(ctx, s))
	h.run("mount -t tmpfs -o nr_inodes=200000 own /tmp; echo early >/tmp/early")
	images := filepath.Join(h.dir, "images")
	must(t, os.Mkdir(images, 0o755))
	var few, many bytes.Buffer
	_, err := h.Migration.SendTmpfs(ctx, s, images, &few)
	must(t, err)
	h.run("cd /tmp && seq 30000 | xargs touch")
	round, err := h.Migration.SendTmpfs(ctx, s, images, &many)
	if err != nil || round.Sent > 1<<20 || round.Left < 30000 {
		t.Errorf("the round has the result %+v, %v", round, err)
	}
	want := h.describeFiles("/tmp")
	root, err := h.Lifecycle.Root(ctx, s)
	must(t, err)
	must(t, h.Checkpointer.Freeze(ctx, s.ID))
	must(t, errorOf(h.Migration.Checkpoint(s, root, images, nil, nil)))

	must(t, h.Lifecycle.Kill(ctx, s.ID))
	must(t, h.Migration.PrepareRestore(ctx, s, images))
	must(t, errors.Join(h.Migration.ReceiveTmpfs(s, images, &few), h.Migration.ReceiveTmpfs(s, images, &many)))
	must(t, errorOf(h.Migration.Restore(ctx, s, images)))
	must(t, h.Migration.Resume(ctx, s, func() {}))
	if diff := cmp.Diff(want, h.describeFiles("/tmp")); diff != "" {
		t.Errorf("the files differ:\n%.2000s", diff)
	}

	h.run(`cd /tmp; for i in $(seq 15); do mkdir $(printf %0250d 0); cd 0*; done; seq 12000 | xargs touch`)
	if err := h.Suspender.Suspend(ctx, s); err == nil || !strings.Contains(err.Error(), "the files in memory exceed") {
		t.Errorf("a suspend with 45 MB of paths: %v", err)
	}
	h.run("true")
}
