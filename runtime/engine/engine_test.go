package engine_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/cgroup"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/criu"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/waits"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/engine"
	"github.com/vzcluster/vzcluster/runtime/network"
	"github.com/vzcluster/vzcluster/runtime/rootfs"
	"github.com/vzcluster/vzcluster/runtime/runc"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/template"
	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mounttest"
)

// These tests create containers with the real runc, CRIU, overlay, cgroups and bridge, in private namespaces.

const bin = "/var/cache/vzcluster/bin/"

// securityFS is where CRIU and runc look for AppArmor.
const securityFS = "/sys/kernel/security"

// TestMain runs the tests again in private mount and network namespaces.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == tracerArg {
		_ = waits.RunHelper(os.Args[2:]) // the test sees that answers are missing
		return
	}
	os.Exit(mounttest.RunWithNetwork(m.Run, ownMounts))
}

// ownMounts makes the new namespaces look like a host's. It runs once, because runc's libraries keep /sys/fs/cgroup
// open.
func ownMounts() error {
	// A sysfs shows the network namespace of the process that mounted it. The cgroups stay where they are.
	cgroups, err := os.MkdirTemp("/var/tmp", "vzengine")
	if err != nil {
		return err
	}
	defer os.Remove(cgroups)
	_, noAppArmor := os.Stat(securityFS + "/apparmor")
	err = errors.Join(
		exec.Command("ip", "link", "set", "lo", "up").Run(),
		unix.Mount("/sys/fs/cgroup", cgroups, "", unix.MS_BIND|unix.MS_REC, ""),
		unix.Mount("sysfs", "/sys", "sysfs", 0, ""),
		unix.Mount(cgroups, "/sys/fs/cgroup", "", unix.MS_MOVE, ""),
		// As systemd mounts it: these are flags that a container's user namespace cannot change.
		unix.Mount("", "/dev", "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_NOSUID|unix.MS_STRICTATIME, ""),
	)
	if err != nil || noAppArmor != nil {
		return err
	}
	return unix.Mount("securityfs", securityFS, "securityfs", 0, "")
}

// host is an engine on the real kernel.
type host struct {
	engine.Engine
	*testing.T
	cfg    engine.Config
	layers *rootfs.Layers
	dir    string
}

// rewire rebuilds the engine after a test has replaced an adapter in cfg.
func (h *host) rewire() { h.Engine = engine.New(h.cfg) }

func newHost(t *testing.T) (*host, runtime.Spec) {
	t.Helper()
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, bin+"runc", bin+"criu")
	dir, err := os.MkdirTemp("/var/tmp", "vzengine")
	must(t, err)
	must(t, os.Chmod(dir, 0o711))
	t.Cleanup(func() { os.RemoveAll(dir) })
	must(t, unix.Mount("tmpfs", "/run", "tmpfs", 0, ""))
	t.Cleanup(func() { _ = unix.Unmount("/run", unix.MNT_DETACH) })
	return newEngine(t, dir)
}

func newEngine(t *testing.T, dir string) (*host, runtime.Spec) {
	t.Helper()
	images, err := template.Open(filepath.Join(dir, "templates"))
	must(t, err)
	archive, err := template.Build(t.Context(), "busybox", template.BuildOptions{CacheDir: dir, Log: &bytes.Buffer{}})
	must(t, err)
	f, err := os.Open(archive)
	must(t, err)
	defer f.Close()
	info, err := images.Import(t.Context(), f, template.ImportOptions{})
	must(t, err)
	containers := filepath.Join(dir, "containers")
	roots, err := rootfs.New(rootfs.Config{
		Dir: containers, Storage: storage.Images{Thin: true}, Log: slog.New(slog.DiscardHandler),
	})
	must(t, err)
	nics, err := network.New(network.Config{Bridge: "vzbr0", Address: "10.99.0.1/24"})
	must(t, err)
	parent := "vzengine-" + strconv.Itoa(os.Getpid())
	cgroups, err := cgroup.New(cgroup.Config{Parent: parent})
	must(t, err)
	tree, err := cgroup.OpenTree("")
	must(t, err)
	oci := runc.New(runc.Config{Binary: bin + "runc", State: "/run/vzengine", Bundles: containers, Unified: tree.V2()})
	layers := rootfs.NewLayers(roots, oci.Volatile())
	cfg := engine.Config{
		Dir: containers, Templates: images, Roots: roots, Disks: layers, Stash: layers, Volumes: roots.Volumes(),
		Network: nics, Leases: nics.Leases(), Cgroups: cgroups, OCI: oci, Checkpoints: &criu.Criu{Binary: bin + "criu"},
	}
	h := &host{Engine: engine.New(cfg), T: t, cfg: cfg, layers: layers, dir: dir}
	must(t, h.Host.Setup(t.Context()))
	t.Cleanup(func() {
		must(t, h.Directories.Destroy(context.Background(), 101))
		must(t, tree.Remove(context.Background(), "/"+parent))
		_ = unix.Unmount(filepath.Join(containers, ".covers"), unix.MNT_DETACH)
		must(t, images.Close())
	})
	return h, runtime.Spec{
		ID: 101, Name: "ct", Hostname: "ct", Template: info.Digest, Init: info.Init, Systemd: info.Systemd,
		UIDBase: 1 << 20,
		Limits:  runtime.Limits{RAM: 64 << 20, MilliCPU: 1000, Disk: runtime.Space{Bytes: 2 << 30}},
		NICs:    []runtime.NIC{{Name: "eth0", MAC: "02:76:7a:00:00:65"}},
	}
}

func errorOf(_ []runtime.StepTime, err error) error { return err }

var must = testenv.Must

// run runs a shell command in the container and returns its output.
func (h *host) run(line string) string {
	h.Helper()
	var out bytes.Buffer
	code, err := h.Execer.Exec(h.Context(), 101,
		runtime.ExecOptions{Args: []string{"sh", "-c", line}, Stdout: &out, Stderr: &out})
	if err != nil || code != 0 {
		h.Fatalf("%s: exit code %d, %v: %s", line, code, err, out.String())
	}
	return strings.TrimSpace(out.String())
}

// eventually waits for something to become true.
func (h *host) eventually(what string, is func() bool) {
	h.Helper()
	for end := time.Now().Add(3 * time.Minute); !is(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			h.Fatalf("%s never became true", what)
		}
	}
}

func (h *host) leftovers() []string {
	h.Helper()
	var left []string
	for _, pattern := range []string{
		"/sys/fs/cgroup/*" + h.cfg.Cgroups.Path(101), "/sys/fs/cgroup" + h.cfg.Cgroups.Path(101),
		"/sys/class/net/vz101", h.cfg.Dir + "/101", "/run/vzengine/101",
	} {
		found, err := filepath.Glob(pattern)
		must(h.T, err)
		left = append(left, found...)
	}
	mounts, err := os.ReadFile("/proc/self/mounts")
	must(h.T, err)
	if strings.Contains(string(mounts), h.cfg.Dir+"/101") {
		left = append(left, "a mount")
	}
	return left
}

// TestLifecycle follows a container from its start to its complete removal.
func TestLifecycle(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	must(t, h.Lifecycle.Start(ctx, s))
	must(t, h.Lifecycle.Start(ctx, s)) // a running one is left alone
	if got := h.run("hostname; id -u; cat /proc/1/comm"); got != "ct\n0\ninit" {
		t.Errorf("inside it says %q", got)
	}
	if uid, err := os.ReadFile("/proc/" + strconv.Itoa(h.pid()) + "/uid_map"); err != nil ||
		!strings.Contains(string(uid), "1048576") {
		t.Errorf("its ids are mapped as %q, %v", uid, err)
	}
	code, err := h.Execer.Exec(ctx, 101, runtime.ExecOptions{Args: []string{"sh", "-c", "exit 7"}})
	if code != 7 || err != nil {
		t.Errorf("exit code %d, %v", code, err)
	}
	h.run("echo kept > /root/file")
	must(t, h.Lifecycle.Stop(ctx, 101, 20*time.Second))
	if st, err := h.Inspector.Status(101); err != nil || st.Running {
		t.Errorf("after the stop: %+v, %v", st, err)
	}
	if _, err := h.Execer.Exec(ctx, 101, runtime.ExecOptions{Args: []string{"true"}}); !errors.Is(err,
		runtime.ErrNotRunning) {
		t.Errorf("a command in a stopped container: %v", err)
	}
	must(t, h.Lifecycle.Start(ctx, s))
	if got := h.run("cat /root/file; ls /run"); got != "kept\nlock" {
		t.Errorf("after a restart there is %q", got)
	}
	must(t, h.Directories.Destroy(ctx, 101))
	if left := h.leftovers(); len(left) > 0 {
		t.Errorf("it has left %v", left)
	}
}

func (h *host) pid() int {
	h.Helper()
	st, err := h.Inspector.Status(101)
	must(h.T, err)
	return st.PID
}

// TestCheckpoint checkpoints and restores a container. Its counter continues from the same value, and the restored copy
// neither runs nor has an open port before Resume. A checkpoint that starts while the container runs does not disturb
// it, whether the checkpoint is dropped, completes, loses its CRIU, or the container creates something that this CRIU
// would omit.
func TestCheckpoint(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	must(t, h.Lifecycle.Start(ctx, s))
	h.run("setsid sh -c 'i=0; while :; do i=$((i+1)); echo $i > /root/n.new; mv /root/n.new /root/n; usleep 2000; " +
		"done' </dev/null >/dev/null 2>&1 &")
	count := func() int {
		b, err := os.ReadFile(filepath.Join(h.layer(), "root/n"))
		if err != nil {
			return 0
		}
		n, _ := strconv.Atoi(strings.TrimSpace(string(b)))
		return n
	}
	waitForProgress := func(when string) {
		from := count()
		h.eventually("counting "+when, func() bool { return count() > from+5 })
	}
	for round, watching := range []string{"", "continues", "is killed", "misses a semaphore"} {
		waitForProgress("before the checkpoint")
		images := filepath.Join(h.dir, fmt.Sprintf("images%d", round))
		must(t, os.Mkdir(images, 0o755))
		root, err := h.Lifecycle.Root(ctx, s)
		must(t, err)
		must(t, h.Migration.PrepareCheckpoint(s.ID, images))
		if watching != "" {
			must(t, h.Checkpointer.BeginCheckpoint(s, root, images, nil, false))
			must(t, h.Migration.WaitForCRIU(ctx, images))
			must(t, h.Checkpointer.BeginCheckpoint(s, root, images, nil, false))
			waitForProgress("while the checkpoint has begun")
		}
		if watching == "is killed" {
			h.killCriu(images)
		}
		if watching == "misses a semaphore" {
			h.makeSemaphore()
		}
		must(t, h.Checkpointer.Freeze(ctx, 101))
		frozenAt := count()
		ready := false
		must(t, errorOf(h.Migration.Checkpoint(s, root, images, nil, func() { ready = true })))
		if thawed, err := h.Checkpointer.AssertFrozen(ctx, 101); err != nil || thawed || !ready {
			t.Fatalf("after the checkpoint: thawed %v, ready %v, %v", thawed, ready, err)
		}
		if count() != frozenAt {
			t.Fatal("the container ran during its checkpoint")
		}
		must(t, h.Lifecycle.Kill(ctx, 101))
		must(t, h.Migration.PrepareRestore(ctx, s, images))
		must(t, errorOf(h.Migration.Restore(ctx, s, images)))
		if st, err := h.Inspector.Status(101); err != nil || !st.Running || !st.Frozen {
			t.Fatalf("the copy is %+v, %v", st, err)
		}
		if _, err := os.Stat("/sys/class/net/vz101/brport"); err == nil {
			t.Error("the port of a held copy is open")
		}
		if count() != frozenAt {
			t.Fatal("a held copy ran")
		}
		opened := false
		must(t, h.Migration.Resume(ctx, s, func() { opened = true }))
		if _, err := os.Stat("/sys/class/net/vz101/brport"); err != nil || !opened {
			t.Errorf("the port of the copy is closed: %v", err)
		}
		h.eventually("counting after the restore", func() bool { return count() > frozenAt })
		if n := count(); n > frozenAt+1000 {
			t.Errorf("the counter was frozen at %d and is now %d", frozenAt, n)
		}
		if got := h.run("cat /proc/1/comm"); got != "init" {
			t.Errorf("runc does not know the copy: %q", got)
		}
		if got := h.run("hostname"); got != s.Hostname {
			t.Errorf("the copy is called %q", got)
		}
	}
	if list := h.run("cat /proc/sysvipc/sem"); strings.Count(list, "\n") != 1 {
		t.Errorf("the semaphore is lost: %s", list)
	}
	must(t, h.Lifecycle.Stop(ctx, 101, 20*time.Second))
}

// killCriu kills the CRIU process that uses these images.
func (h *host) killCriu(images string) {
	h.Helper()
	text, err := os.ReadFile(filepath.Join(images, "criu.pid"))
	must(h.T, err)
	pid, err := strconv.Atoi(string(text))
	must(h.T, err)
	must(h.T, syscall.Kill(pid, syscall.SIGKILL))
	h.eventually("CRIU has ended", func() bool { return syscall.Kill(pid, 0) != nil })
}

// A restored copy that only CRIU holds dies with it without having run, so the same images can be restored again.
func TestHeldCopyDiesWithCRIU(t *testing.T) {
	h, s := newHost(t)
	ctx, images := t.Context(), filepath.Join(h.dir, "images")
	must(t, os.Mkdir(images, 0o755))
	must(t, h.Lifecycle.Start(ctx, s))
	h.run("touch /root/n; setsid sh -c 'while :; do echo >> /root/n; done' </dev/null >/dev/null 2>&1 &")
	written := func() int64 {
		st, err := os.Stat(filepath.Join(h.layer(), "root/n"))
		must(t, err)
		return st.Size()
	}
	h.eventually("it writes", func() bool { return written() > 0 })
	root, err := h.Lifecycle.Root(ctx, s)
	must(t, err)
	must(t, h.Checkpointer.Freeze(ctx, s.ID))
	must(t, errorOf(h.Migration.Checkpoint(s, root, images, nil, nil)))
	restore := func(at func(point string) error) error {
		h.cfg.Checkpoints.(*criu.Criu).At = at
		must(t, h.Lifecycle.Kill(ctx, s.ID))
		must(t, h.Migration.PrepareRestore(ctx, s, images))
		return errorOf(h.Migration.Restore(ctx, s, images))
	}
	frozenAt := written()
	err = restore(func(point string) error {
		if point == "criu.restore.pre-resume" {
			h.killCriu(images)
			h.eventually("the copy has ended, or runs", func() bool {
				pids, err := h.Migration.PIDs(s.ID)
				return err == nil && len(pids) == 0 || written() != frozenAt
			})
		}
		return nil
	})
	if err == nil || written() != frozenAt {
		t.Fatalf("it has written %d bytes, and the restore says: %v", written()-frozenAt, err)
	}
	must(t, restore(nil))
	must(t, h.Migration.Resume(ctx, s, func() {}))
	h.eventually("it resumes", func() bool { return written() > frozenAt })
	must(t, h.Lifecycle.Kill(ctx, s.ID))
}

// makeSemaphore creates a System V semaphore as the container's root.
func (h *host) makeSemaphore() {
	h.Helper()
	process, err := unix.PidfdOpen(h.pid(), 0)
	must(h.T, err)
	defer unix.Close(process)
	must(h.T, osthread.Run(func() error {
		if err := unix.Setns(process, unix.CLONE_NEWIPC); err != nil {
			return err
		}
		for _, set := range []int{unix.SYS_SETRESGID, unix.SYS_SETRESUID} { // of this thread only
			if _, _, e := unix.RawSyscall(uintptr(set), 1<<20, 1<<20, 1<<20); e != 0 {
				return e
			}
		}
		if _, _, e := unix.RawSyscall(unix.SYS_SEMGET, 1, 1, 0o1600); e != 0 {
			return e
		}
		return nil
	}))
}

// A checkpoint would lose processes that other tools started from outside, so a scan must report them. Processes that
// Exec started are not lost.
func TestScanFindsExecProcesses(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	foreign := func() (names []string) {
		scan, err := h.Migration.Scan(101)
		must(t, err)
		for _, p := range scan.Processes {
			if p.Foreign {
				names = append(names, p.Name)
			}
		}
		return names
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = h.Execer.Exec(ctx, 101, runtime.ExecOptions{Args: []string{"sleep", "60"}})
	}()
	h.eventually("the session runs", func() bool { return h.run("pidof sleep || true") != "" })
	if got := foreign(); len(got) > 0 {
		t.Errorf("of exec there is %v", got)
	}
	cancel()
	<-done
	if got := h.run("pidof sleep || true"); got != "" {
		t.Errorf("the session has left %s", got)
	}
	other := exec.Command(bin+"runc", "--root", "/run/vzengine", "exec", "101", "sleep", "60")
	must(t, other.Start())
	h.eventually("the process from outside is seen", func() bool { return strings.Join(foreign(), " ") == "sleep" })
	must(t, h.Suspender.EndSessions(t.Context(), 101))
	if err := other.Wait(); other.ProcessState.ExitCode() != 129 {
		t.Errorf("it ended with %v", err)
	}
}

// The container writes its boot log, so the log may be any kind of file.
func TestLogFollowsNoLink(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	f, err := h.Execer.Log(101)
	must(t, err)
	f.Close()
	h.run("rm /dev/kmsg; ln -s /etc/hostname /dev/kmsg")
	if f, err := h.Execer.Log(101); err == nil {
		f.Close()
		t.Error("a link was followed")
	}
	h.run("rm /dev/kmsg; mkfifo /dev/kmsg")
	if f, err := h.Execer.Log(101); err == nil {
		f.Close()
		t.Error("a fifo was opened")
	}
}

// A failed start leaves nothing behind.
func TestFailedStart(t *testing.T) {
	h, s := newHost(t)
	s.NICs[0].MAC = "no address"
	if err := h.Lifecycle.Start(t.Context(), s); err == nil {
		t.Fatal("it started without a NIC")
	}
	if st, err := h.Inspector.Status(101); err != nil || st.Running {
		t.Errorf("it is %+v, %v", st, err)
	}
	must(t, h.Directories.Destroy(t.Context(), 101))
	if left := h.leftovers(); len(left) > 0 {
		t.Errorf("it has left %v", left)
	}
}

// interrupted is a runtime whose caller dies between creating and starting a container.
type interrupted struct{ runtime.OCI }

func (interrupted) Start(context.Context, int) error { return nil }

func TestCreatedIsNotRunning(t *testing.T) {
	h, s := newHost(t)
	whole := h.cfg.OCI
	h.cfg.OCI = interrupted{whole}
	h.rewire()
	must(t, h.Lifecycle.Start(t.Context(), s))
	if st, err := h.Inspector.Status(101); err != nil || st.Running {
		t.Errorf("it is %+v, %v", st, err)
	}
	h.cfg.OCI = whole
	h.rewire()
	must(t, h.Lifecycle.Start(t.Context(), s))
	if got := h.run("cat /proc/1/comm"); got != "init" {
		t.Errorf("inside runs %q", got)
	}
	must(t, h.Directories.Destroy(t.Context(), 101))
	if left := h.leftovers(); len(left) > 0 {
		t.Errorf("it has left %v", left)
	}
}

// A limit of a hundredth of a core does not slow down the container's start.
func TestLittleCPUTimeDoesNotDelayTheStart(t *testing.T) {
	h, s := newHost(t)
	h.cfg.OCI = interrupted{h.cfg.OCI} // the limit does apply to the init, from its execution on
	h.rewire()
	s.Limits.MilliCPU = 10
	must(t, h.Lifecycle.Start(t.Context(), s))
	stat := ""
	for _, hierarchy := range []string{"cpu", ""} {
		if b, err := os.ReadFile(filepath.Join("/sys/fs/cgroup", hierarchy, h.cfg.Cgroups.Path(101),
			"cpu.stat")); err == nil && stat == "" {
			stat = string(b)
		}
	}
	_, purge, found := strings.Cut(stat, "nr_throttled ")
	n, err := strconv.Atoi(strings.Fields(purge + " ?")[0])
	if !found || err != nil || n > 30 { // what runc does takes 60 periods of a tenth of a second at least
		t.Errorf("it had to wait %d times: %v, %s", n, err, stat)
	}
}
