package stocktest

import (
	"context"
	_ "embed"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

//go:embed nspawn.sh
var nspawn string

// surveyStock boots an archive under systemd-nspawn, surveys it, and shuts it down.
func surveyStock(t *testing.T, archive string) facts {
	t.Helper()
	testenv.NeedPrograms(t, "systemd-nspawn", "zstd")
	cgroup := newCgroup(t)
	ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	defer stop()

	var console strings.Builder
	boot := exec.CommandContext(ctx, "unshare", "--mount-proc", "--pid", "--fork", "--net", "--cgroup",
		"sh", "-c", nspawn, "nspawn.sh", archive, Hostname, t.TempDir())
	boot.SysProcAttr = &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(cgroup.Fd())}
	boot.Stdout = &console
	boot.Stderr = &console
	boot.Cancel = func() error { return os.WriteFile(filepath.Join(cgroup.Name(), "cgroup.kill"), []byte("1"), 0) }
	exited := make(chan error)
	go func() {
		err := boot.Run()
		stop()
		exited <- err
	}()

	output, err := runInStock(ctx, cgroup.Name(), awaitBoot, administer, survey)
	stop()
	exit := <-exited
	if err != nil {
		t.Fatalf("the stock system: %v: %s\nsystemd-nspawn: %v: %s", err, output, exit, &console)
	}
	return parseFacts(output)
}

// runInStock waits for the systemd in a cgroup, and runs scripts in its namespaces. It returns the output of the last
// script, or the error messages of the one that failed.
func runInStock(ctx context.Context, cgroup string, scripts ...string) (string, error) {
	var pids []string
	for len(pids) != 1 { // the generators share the cgroup for a moment
		if err := wait.Sleep(ctx, 100*time.Millisecond); err != nil {
			return "", err
		}
		members, _ := os.ReadFile(filepath.Join(cgroup, "payload/init.scope/cgroup.procs")) // missing at first
		pids = strings.Fields(string(members))
	}

	var output, messages strings.Builder
	for _, script := range scripts {
		output.Reset()
		cmd := exec.CommandContext(ctx, "nsenter", "--all", "--target", pids[0], "sh", "-c", script)
		cmd.Env = []string{"PATH=/usr/sbin:/usr/bin"}
		cmd.Stdout = &output
		cmd.Stderr = &messages
		if err := cmd.Run(); err != nil {
			return messages.String(), err
		}
	}
	return output.String(), nil
}

// newCgroup creates a cgroup in the v2 hierarchy, and removes it with its children after the test.
func newCgroup(t *testing.T) *os.File {
	t.Helper()
	hierarchy := "/sys/fs/cgroup"
	if _, err := os.Stat(hierarchy + "/cgroup.controllers"); err != nil {
		hierarchy += "/unified"
	}
	path, err := os.MkdirTemp(hierarchy, "vzcluster-stock-")
	if err != nil {
		testenv.Missing(t, err)
	}
	t.Cleanup(func() {
		const remove = `until find "$0" -depth -type d -delete; do sleep 0.1; done` // killed processes need a moment
		if out, err := exec.Command("timeout", "60", "sh", "-c", remove, path).CombinedOutput(); err != nil {
			t.Errorf("failed to remove %s: %v: %s", path, err, out)
		}
	})

	dir, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dir.Close() })
	return dir
}
