package e2e

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/preflight"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/criu"
)

// testProgram builds a program of testdata in a directory that the lab's hosts can see.
func testProgram(t *testing.T, name string) string {
	t.Helper()
	path := filepath.Join(shared.dir, name)
	build, _ := shared.programs.LoadOrStore(name, sync.OnceValue(func() error {
		return buildProgram(path, "./testdata/"+name)
	}))
	if err := build.(func() error)(); err != nil {
		t.Fatal(err)
	}
	return path
}

// holderProcess is a process outside of any container that holds one kind of kernel object.
type holderProcess struct {
	dir string
	pid int
}

// startHolder starts a holder. It skips the test if the kernel lacks that kind of object.
func startHolder(t *testing.T, program, kind string) holderProcess {
	t.Helper()
	dir, err := os.MkdirTemp(shared.dir, "held-")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(program, kind, dir+"/ready")
	// shared memory is dumped with its namespace
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Cloneflags: syscall.CLONE_NEWIPC}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }()
	t.Cleanup(func() {
		for _, pid := range processTree(cmd.Process.Pid) {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
		<-ended
	})
	var word []byte
	for word == nil {
		select {
		case <-ended:
			t.Fatalf("the holder of %s has ended: %v", kind, cmd.ProcessState)
		case <-time.After(5 * time.Millisecond):
			word, _ = os.ReadFile(dir + "/ready")
		}
	}
	if string(word) != "ready" {
		t.Skipf("this machine has no %s: %s", kind, word)
	}
	return holderProcess{dir, cmd.Process.Pid}
}

// processTree returns a process and all its descendants.
func processTree(pid int) []int {
	all := []int{pid}
	tasks, _ := filepath.Glob("/proc/" + strconv.Itoa(pid) + "/task/*/children")
	for _, t := range tasks {
		b, _ := os.ReadFile(t)
		for _, f := range strings.Fields(string(b)) {
			if child, err := strconv.Atoi(f); err == nil {
				all = append(all, processTree(child)...)
			}
		}
	}
	return all
}

// dump runs CRIU on the process with the options of a migration, and returns CRIU's error or "".
func (h holderProcess) dump(t *testing.T) (refusal string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	images := filepath.Join(h.dir, "images")
	if err := os.Mkdir(images, 0o700); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(ctx, criuBinary, "dump", "-t", strconv.Itoa(h.pid), "-D", images, "-R",
		"--tcp-established", "--skip-in-flight",
		"--file-locks", "--ext-unix-sk", "--ghost-limit", "1G", "--network-lock", "skip",
		"--manage-cgroups=ignore", "-v2")
	out, err := cmd.CombinedOutput()
	if err == nil {
		return ""
	}
	for line := range bytes.Lines(out) {
		if bytes.Contains(line, []byte("Error (")) && !bytes.Contains(line, []byte("rlimit")) {
			return strings.TrimSpace(string(line))
		}
	}
	return err.Error()
}

// The preflight must refuse exactly what CRIU refuses, so that it neither starts a hopeless migration nor refuses a
// possible one.
func TestThePreflightAgreesWithCRIU(t *testing.T) {
	requireLab(t)
	holder := testProgram(t, "holder")
	for kind, names := range map[string]string{ // a word of the blocker; "" if there is none
		"nothing": "", "inotify": "inotify", "memfd": "", "eventfd": "", "timerfd": "", "pidfd": "", "packet": "",
		"ring": "", "netlink": "", "generic": "", "audit": "",
		"raw": "", "ping": "", "tcp": "", "tcp6": "", "udp": "", "udplite": "", "unix": "", "seqpacket": "",
		"opening": "", "waiting": "", "ghost": "",
		"full": "", "terminal": "", "shm": "", "aio": "", "lease": "", "stopped": "", "zombie": "", "fanotify": "",
		"tty":   "",
		"pager": "", "semaphore": "",
		"io_uring": "io_uring", "bpf-map": "BPF map", "tun": "", "cgroup-ns": "",
		"bpf-prog": "BPF program", "uffd": "userfaultfd", "perf": "perf event", "watcher": "outside the container",
		"mptcp": "MPTCP", "sctp": "SCTP", "vsock": "VSOCK", "alg": "ALG", "key": "KEY", "unread": "netlink",
		"log-line": "unix socket", "calling": "",
		"fuse": "FUSE", "kvm": "device", "loop": "device /dev/loop-control", "block": "device", "secret": "secret",
		"landlock": "landlock",
		"traced":   "debugger", "pid-ns": "pid namespace", "uts-ns": "", "ipc-ns": "",
		"detached": "not mounted in the container",
		"sealed":   "", "nofile": "limit of open files",
		"packet-pipe": "packet mode", "thread-file": "single thread",
	} {
		t.Run(kind, func(t *testing.T) {
			h := startHolder(t, holder, kind)
			request := runtime.ScanRequest{Init: h.pid, PIDs: processTree(h.pid)}
			scan, err := (&criu.Criu{Binary: criuBinary}).Scan(request)
			if err != nil {
				t.Fatal(err)
			}
			scan.Mounts, scan.Queues = nil, nil // these belong to this machine
			blockers := preflight.Check(scan)
			refusal := h.dump(t)
			t.Logf("criu: %q, preflight: %v", refusal, blockers)
			if silentlyWrong := kind == "pid-ns" || kind == "inotify"; silentlyWrong && refusal == "" {
				refusal = "CRIU loses a part of it"
			}
			if kind == "thread-file" && refusal == "" {
				refusal = "CRIU dumps it and cannot restore it"
			}
			if (refusal != "") != (len(blockers) > 0) {
				t.Errorf("criu says %q, the preflight %v", refusal, blockers)
			}
			if len(blockers) > 0 != (names != "") || names != "" && !strings.Contains(blockers[0].What, names) {
				t.Errorf("want a blocker that names %q, got %v", names, blockers)
			}
		})
	}
}

// A dump can fail for a reason that only CRIU knows. The container then resumes on the source, the error quotes CRIU,
// and the log is kept.
func TestAFailedDumpIsExplained(t *testing.T) {
	runAlone(t) // it asserts a limit on the downtime
	k := sharedLab(t)
	c := k.run("undumpable", "busybox")
	k.startProgram(c, testProgram(t, "holder"), "twice", "/tmp/ready")
	k.waitFor("the holder holds", recoveryTimeout, func() error {
		if got := k.inside("undumpable", "cat /tmp/ready || true"); got != "ready" {
			return fmt.Errorf("the output is %q", got)
		}
		return nil
	})
	k.serve(c, "witness :"+port+" /var/log")
	client, seen := k.count(address(c)+":"+port), k.detectDuplicates(c.ID)
	r := k.try("migrate", "undumpable")
	if r.code != 1 || !strings.Contains(r.stderr, "criu: ") || !strings.Contains(r.stderr, "Multiple MC") ||
		!strings.Contains(r.stderr, "operation log") {
		t.Errorf("the migration ended with %v", r)
	}
	if now := k.show("undumpable"); now.Host != c.Host || now.State != cluster.Running || now.Restarted != 0 {
		t.Errorf("the state is %s on %s, restarted %d times", now.State, now.Host, now.Restarted)
	}
	client.waitForProgress()
	client.stop()
	downtime := seen.downtime()
	if downtime == 0 || downtime > time.Second { // 0: no heartbeat was read
		t.Errorf("the downtime was %s", downtime)
	}
	t.Logf("the downtime was %s, including the failed dump", downtime)
	for _, op := range vzJSON[[]api.Operation](k, "operation", "list") {
		if op.Container == c.ID {
			if log := k.supportBundle("host1")["criu/"+op.ID+".log"]; !strings.Contains(log, "Multiple MC") {
				t.Errorf("the support bundle has the CRIU log %q", log)
			}
			if log := k.vz("operation", "log", op.ID); !strings.Contains(log, c.Host+": dump.log") ||
				!strings.Contains(log, "Multiple MC") {
				t.Errorf("its log is %q", log)
			}
		}
	}
}

// startProgram copies a program into a container and runs it there as a child of init.
func (k *kit) startProgram(c api.Container, path string, args ...string) {
	k.t.Helper()
	name := filepath.Base(path)
	program, err := os.Open(path)
	if err != nil {
		k.t.Fatal(err)
	}
	defer program.Close()
	if r := k.at("host1", program, "exec", c.Name, "--", "sh", "-c",
		"cat > /bin/"+name+" && chmod 755 /bin/"+name); r.code != 0 {
		k.t.Fatal(r)
	}
	k.inside(c.Name, "setsid /bin/"+name+" "+strings.Join(args, " ")+" </dev/null >/dev/null 2>&1 &")
}
