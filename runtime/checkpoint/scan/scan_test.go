package scan

import (
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func scanOf(init int, pids ...int) (runtime.Scan, error) {
	return Full(runtime.ScanRequest{Init: init, PIDs: pids}, func(string) bool { return true })
}

func TestScanSeesForeignProcesses(t *testing.T) {
	testenv.NeedRoot(t)
	cmd := exec.Command("sleep", "60")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	self := os.Getpid()
	scan, err := scanOf(self, self, cmd.Process.Pid, 1<<22)
	if err != nil {
		t.Fatal(err)
	}
	if len(scan.Processes) != 2 { // the third does not exist
		t.Fatalf("%d processes were seen", len(scan.Processes))
	}
	if scan.Processes[0].Foreign || scan.Processes[1].Foreign {
		t.Error("init or its child was taken for a foreign process")
	}
	if scan.Processes[1].Name != "sleep" || scan.Processes[1].Namespaces["pid"] == "" {
		t.Errorf("got %+v", scan.Processes[1])
	}
	scan, err = scanOf(cmd.Process.Pid, cmd.Process.Pid, self)
	if err != nil {
		t.Fatal(err)
	}
	if !scan.Processes[1].Foreign { // our parent is not in that container
		t.Error("a process from outside was not seen as one")
	}
	if len(scan.Mounts) == 0 {
		t.Error("no mounts were seen")
	}
}

// A process that started after the listing belongs to the container, and new processes are marked as new.
func TestNewProcesses(t *testing.T) {
	s := reader{pids: []int{os.Getpid()}}
	child := exec.Command("sleep", "60")
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	pid := child.Process.Pid
	if !s.has(pid) || s.has(os.Getppid()) {
		t.Errorf("the container has its child: %t, and who has started it: %t", s.has(pid), s.has(os.Getppid()))
	}
	if !isNew(pid) || isNew(1) {
		t.Errorf("what has just begun is new: %t, and so is the first process of all: %t", isNew(pid), isNew(1))
	}
	_ = child.Process.Kill()
	_ = child.Wait()
	if !s.has(pid) {
		t.Error("an exited process is reported as foreign")
	}
}

// A process that is in uninterruptible sleep at only one poll is not stuck.
func TestTransientWaitsAreNotBlockers(t *testing.T) {
	s := reader{}
	s.scan.Processes = []runtime.Process{
		{PID: os.Getpid(), Stuck: true, Headless: true}, {PID: 1 << 30, Stuck: true, Headless: true},
	}
	began := time.Now()
	s.waitForTransient()
	for _, p := range s.scan.Processes {
		if p.Stuck || p.Headless {
			t.Errorf("%+v", p)
		}
	}
	if took := time.Since(began); took >= transientTimeout {
		t.Errorf("the scan took %s", took)
	}
}
