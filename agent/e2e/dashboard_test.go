package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestDashboard runs the browser tests. They drain a host and compare whole lists, so they cannot share a lab.
// VZCLUSTER_SCREENSHOTS names a directory for a picture of each page.
func TestDashboard(t *testing.T) {
	browse := needBrowser(t)
	backups := sharedDir(t)
	k := ownLab(t, "ui", 3, func(o *lab.Options) { o.Faults = true })
	browse("first.test.js", "VZCLUSTER_HOST="+k.lab.Endpoint("host2"))
	k.ensureTemplate("busybox")
	browse("dashboard.test.js", "VZCLUSTER_HOST="+k.lab.Endpoint("host2"), "BACKUP_DIR="+backups,
		"HOST1_FAULTS="+k.lab.FaultDir("host1"))
}

// needBrowser returns a function that runs a file of browser tests with more environment variables. Call it before the
// lab starts.
func needBrowser(t *testing.T) func(file string, env ...string) {
	const web = "../server/dashboard/web"
	testenv.NeedPrograms(t, "node", "chromium")
	if _, err := os.Stat(filepath.Join(web, "node_modules/playwright-core")); err != nil {
		testenv.Missing(t, "needs Playwright; run `make dashboard`")
	}
	chromium, _ := exec.LookPath("chromium")
	var failures string
	t.Cleanup(func() { // after the logs of the agents, so that it survives if only the end of the output is kept
		if failures != "" {
			t.Logf("failing browser tests:%s", failures)
		}
	})
	return func(file string, env ...string) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		cmd := exec.CommandContext(ctx, "node", "--test-reporter=spec", "tests/"+file)
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGINT) } // Playwright then closes the browser
		cmd.Dir, cmd.WaitDelay = web, 10*time.Second
		cmd.Env = append(append(os.Environ(), env...), "CHROMIUM="+chromium, "VZCLUSTER="+shared.vzcluster,
			"TMPDIR="+t.TempDir(), "ONLY="+testenv.Only(t).String())
		out, err := cmd.CombinedOutput()
		if t.Logf("%s", out); err != nil {
			_, failures, _ = strings.Cut(string(out), "failing tests:")
			t.Fatalf("the browser tests failed: %v", err)
		}
	}
}
