package e2e

import (
	"context"
	"fmt"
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
	k.ensureTemplate("busybox")
	browse("dashboard.test.js", "VZCLUSTER_HOST="+k.lab.Endpoint("host2"), "BACKUP_DIR="+backups,
		"HOST1_FAULTS="+k.lab.FaultDir("host1"))
}

// TestDashboardCreatesAServer logs in by SSH to a Debian container that a project's user has set up in the browser.
func TestDashboardCreatesAServer(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedPrograms(t, "ssh", "ssh-keygen")
	browse := needBrowser(t)
	dir := sharedDir(t)
	k := ownLab(t, "uissh", 1)
	k.ensureTemplate("debian-12")
	newKey := func(name string) string {
		file := filepath.Join(dir, name)
		if out, err := exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", name, "-f",
			file).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		public, err := os.ReadFile(file + ".pub")
		if err != nil {
			t.Fatal(err)
		}
		return string(public)
	}
	browse("server.test.js", "VZCLUSTER_HOST="+k.lab.Endpoint("host1"), "PUBLIC_KEY="+newKey("first"),
		"SECOND_KEY="+newKey("second"))

	const server = "acme/server"
	ssh := func(key, script string) (string, int) {
		return k.on(lab.Outside, fmt.Sprintf("ssh -i %s -o BatchMode=yes -o StrictHostKeyChecking=no "+
			"-o UserKnownHostsFile=/dev/null -o LogLevel=ERROR -o ConnectTimeout=10 root@%s '%s'",
			filepath.Join(dir, key), address(k.show(server)), script))
	}
	logIn := func(key, script string) {
		t.Helper()
		k.waitFor("a login with the "+key+" key", 2*recoveryTimeout, func() error {
			if out, code := ssh(key, script); code != 0 {
				return fmt.Errorf("exit code %d: %s", code, out)
			}
			return nil
		})
	}
	logIn("first", "mountpoint /srv")
	const su = "echo 'open sesame' | su nobody -s /bin/sh -c 'su -c whoami' 2>/dev/null"
	if got := k.inside(server, su); got != "root" {
		t.Errorf("with the password of root, su runs as %q", got)
	}

	logIn("second", `sed -i "/ first$/d" .ssh/authorized_keys`)
	k.vz("restart", server)
	logIn("second", "true")
	if _, code := ssh("first", "true"); code == 0 {
		t.Error("a restart has brought back a key that root had removed")
	}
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
