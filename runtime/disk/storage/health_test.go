package storage

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// waitForFault calls meanwhile until an image has a fault for which cond holds.
func waitForFault(t *testing.T, h *Health, image string, meanwhile func(), cond func(runtime.DiskFault) bool) {
	t.Helper()
	var fault runtime.DiskFault
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		meanwhile()
		if fault = h.Check([]string{image})[image]; cond(fault) {
			return
		}
	}
	t.Fatalf("the fault is %+v", fault)
}

func command(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", args, err, out)
	}
}

// The host's disk is an image too, so that the test can fill and freeze it.
func TestHealth(t *testing.T) {
	s := Images{Thin: true}
	setUp := func(t *testing.T) (h *Health, host, image, dir string) {
		host = mounted(t, s, filepath.Join(tempDir(t), "host.img"), limit(48))
		image, h = filepath.Join(host, "layer.img"), &Health{}
		dir = mounted(t, s, image, limit(128))
		must(t, writeSynced(filepath.Join(dir, "first"), noise(4096)))
		if faults := h.Check([]string{image, image + ".absent"}); len(faults) > 0 {
			t.Fatalf("a healthy image has the faults %v", faults)
		}
		return h, host, image, dir
	}
	t.Run("writes are rejected", func(t *testing.T) {
		h, _, image, dir := setUp(t)
		command(t, "chattr", "+i", image)
		defer command(t, "chattr", "-i", image)
		waitForFault(t, h, image, func() { _ = writeSynced(filepath.Join(dir, "f"), noise(4096)) },
			func(f runtime.DiskFault) bool { return f.ReadOnly && strings.Contains(f.Reason, "returns errors") })
	})
	t.Run("the host is full", func(t *testing.T) {
		h, _, image, dir := setUp(t)
		waitForFault(t, h, image, func() { _ = writeSynced(filepath.Join(dir, "f"), noise(64*mib)) },
			func(f runtime.DiskFault) bool { return strings.Contains(f.Reason, "is full") })
	})
	t.Run("the container is full", func(t *testing.T) {
		image := filepath.Join(tempDir(t), "layer.img")
		if err := writeSynced(filepath.Join(mounted(t, s, image, limit(16)), "f"),
			noise(32*mib)); !runtime.IsDiskFull(err) {
			t.Fatalf("the write returned %v", err)
		}
		if faults := new(Health).Check([]string{image}); len(faults) > 0 {
			t.Errorf("got the faults %v", faults)
		}
	})
	t.Run("the host's disk does not respond", func(t *testing.T) {
		h, host, image, dir := setUp(t)
		command(t, "fsfreeze", "--freeze", host)
		written := make(chan error, 1)
		passedFreeze := false
		func() {
			defer command(t, "fsfreeze", "--unfreeze", host)
			go func() { written <- writeSynced(filepath.Join(dir, "f"), noise(4096)) }()
			waitForFault(t, h, image, func() { passedFreeze = len(written) > 0 }, func(f runtime.DiskFault) bool {
				stalled := f.Stalled > 100*time.Millisecond && !f.ReadOnly
				return stalled || passedFreeze
			})
		}()
		if passedFreeze {
			t.Skip("on this kernel, a frozen file system does not stop the direct writes of a loop device")
		}
		must(t, <-written)
		waitForFault(t, h, image, func() {}, func(f runtime.DiskFault) bool { return f == runtime.DiskFault{} })
		must(t, os.Remove(filepath.Join(dir, "f")))
	})
}
