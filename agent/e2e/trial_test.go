package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
)

// restoreFailpoint is passed by every restore when all its processes exist.
const restoreFailpoint = "criu.restore.post-restore"

// injectInRestores sets the action of restoreFailpoint on host1, and returns the file that holds it.
func (k *kit) injectInRestores(action string) string {
	k.t.Helper()
	file := filepath.Join(k.lab.FaultDir("host1"), restoreFailpoint)
	k.must(os.WriteFile(file, []byte(action), 0o600))
	return file
}

// waitForNoTrial waits until host1 has no mount and no cgroup of a trial restore.
func (s sleeper) waitForNoTrial() {
	s.t.Helper()
	s.waitFor("the end of the trial restore", recoveryTimeout, func() error {
		if left := append(s.mounts("host1", "/.trials/"), s.cgroups("host1", -s.id)...); len(left) > 0 {
			return fmt.Errorf("it has left %v", left)
		}
		return nil
	})
}

func TestProcessesEndOnlyForMemoryThatRestores(t *testing.T) {
	k := ownLab(t, "trial", 1, func(o *lab.Options) { o.Faults = true })
	s := k.runSleeper("web")

	// No checkpoint can be restored.
	failing := k.injectInRestores(string(fault.Fail) + " always")
	for _, args := range [][]string{
		{"sleep", s.name}, {"suspend", s.name}, {"snapshot", "create", s.name, "a", "--memory"},
	} {
		k.mustFail(exitRefused, []string{"trial restore", fault.ErrInjected.Error()}, args...)
		k.waitForText("trial restore", "show", s.name)
	}
	k.waitForText("was not put to sleep", "events", s.name)
	k.waitForText("was not suspended", "events", s.name)
	s.checkNotBooted()
	k.must(os.Remove(failing))

	// A client does not wait for the trial, and the death of the agent leaves no trial behind.
	held := k.injectInRestores(string(fault.Hold)) + fault.Reached
	slept := make(chan result)
	go func() { slept <- k.try("sleep", s.name) }()
	k.waitFor("the trial restore", recoveryTimeout, func() error {
		_, err := os.Stat(held)
		return err
	})
	s.answer("tcp", s.ip+":7")
	k.killAgent("host1")
	<-slept
	k.must(os.Remove(held))
	s.waitForNoTrial()
	s.checkNotBooted()

	// The wake fails although the trial has succeeded.
	s.sleep()
	k.vz("set", s.name, "--sleep-after", "1h")
	k.injectInRestores(string(fault.Fail) + " always")
	s.answer("udp", s.ip+":7")
	k.waitForText("saved memory could not be restored", "events", s.name)
	if c := k.awaitState(s.name, cluster.Running); c.SleepAfter != 0 {
		t.Errorf("it still sleeps after %v", c.SleepAfter)
	}
	bundle := filepath.Join(t.TempDir(), "bundle.tar.gz")
	k.vz("support-bundle", bundle)
	member := fmt.Sprintf("*/restore-%d.log", s.id)
	log, err := exec.Command("tar", "-xOf", bundle, "--wildcards", member).CombinedOutput()
	if err != nil || !strings.Contains(string(log), "Error (") || strings.Contains(string(log), "trial restore") {
		t.Errorf("the support bundle lacks the log of the wake: %v: %s", err, log)
	}
}
