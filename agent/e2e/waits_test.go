package e2e

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
)

func TestWaitsDoNotEndEarly(t *testing.T) {
	if runtime.GOARCH != "amd64" {
		t.Skip("waits are continued on x86-64 only")
	}
	k := debianLab(t)
	k.buildWorkloads()
	name := k.run("waits", workloads, "--ram", "512M", "--cpus", "2", "--wait").Name
	script, err := os.ReadFile("testdata/waits.py")
	if err != nil {
		t.Fatal(err)
	}
	k.startScript(name, "waits", "import sys; sys.argv[1:] = ['600']\n"+string(script))
	const kinds = 14
	k.waitFor("all threads wait", recoveryTimeout, func() error {
		count := `for p in $(pgrep -x python3); do cat /proc/$p/task/*/stat; done | grep -c ') S '`
		if n := k.inside(name, count); n != fmt.Sprint(2*kinds+1) {
			return fmt.Errorf("%s do", n)
		}
		return nil
	})
	steps := [][]string{
		{"snapshot", "create", name, "files"}, // a freeze alone; it leaves threads in restart_syscall
		{"snapshot", "create", name, "first", "--memory"},
		{"snapshot", "create", name, "second", "--memory"},
		{"migrate", name},
		{"suspend", name},
		{"resume", name},
	}
	for _, args := range sized([][]string{steps[0], {"migrate", name}}, steps) {
		k.vz(args...)
		if args[0] == "suspend" {
			continue
		}
		if ended := k.inside(name, "cat /run/waits.log"); ended != "" {
			t.Fatalf("after %v these waits have ended:\n%s", args, ended)
		}
	}

	// A socket that CRIU cannot dump aborts a migration after CRIU has entered every process.
	k.startProgram(k.show(name), testProgram(t, "holder"), "twice", "/run/twice")
	k.waitFor("the holder holds", recoveryTimeout, func() error {
		if got := k.inside(name, "cat /run/twice || true"); got != "ready" {
			return fmt.Errorf("the output is %q", got)
		}
		return nil
	})
	if r := k.try("migrate", name); r.code != 1 {
		t.Fatalf("the migration was not aborted: %v", r)
	}
	if ended := k.inside(name, "cat /run/waits.log"); ended != "" {
		t.Fatalf("after an aborted migration these waits have ended:\n%s", ended)
	}

	k.inside(name, "pkill -USR1 -x python3")
	k.waitFor("a real signal ends the waits of the main threads", recoveryTimeout, func() error {
		if ended := k.inside(name, "cat /run/waits.log"); strings.Count(ended, " main ") != kinds {
			return fmt.Errorf("these have ended:\n%s", ended)
		}
		return nil
	})
}
