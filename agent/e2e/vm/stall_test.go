package vm

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// TestStalledDisk stops the NFS server below two containers of the second machine. That blocks every sync of its
// kernel, so it cannot be tested in a lab of namespaces.
func TestStalledDisk(t *testing.T) {
	runAlone(t)
	k := storageLab(t)
	server := k.createNFSPool()
	k.run("writer", "busybox", "--host", "host2", "--disk", "64M", "--storage", "common")
	k.run("idle", "busybox", "--host", "host2", "--disk", "64M", "--storage", "common")
	k.run("web", "busybox", "--host", "host2", "--disk", "64M")
	k.inside("writer", `echo kept >/note; sync; setsid sh -c 'while :; do
		dd if=/dev/zero of=/load bs=4k count=1 conv=fsync; sleep 1; done' </dev/null >/dev/null 2>&1 &`)
	server.stop()
	k.waitFor("a write waits for the server", func() error {
		_, err := k.lab.Machines()[1].Run(t.Context(), "grep -q '[1-9]$' /sys/block/loop*/inflight", nil)
		return err
	})

	k.wantStall("stop", "web", "--timeout", "9m")
	k.wantStall("host", "drain", "-y", "host2") // it is refused because of web
	k.wantStall("host", "drain", "-y", "--partial", "host2")
	k.wantStall("stop", "writer", "--force", "--timeout", "9m")
	for _, name := range []string{"writer", "web"} {
		if c := vzJSON[api.Container](k, "show", name); c.State != cluster.Stopping || c.Host != "host2" {
			t.Errorf("%s is %s on %s", name, c.State, c.Host)
		}
	}

	server.resume()
	for _, name := range []string{"writer", "web"} {
		k.waitForContainer(name, func(c api.Container) bool { return c.State == cluster.Stopped })
	}
	k.checkDisks("writer")
	k.vz("host", "drain", "-y", "host2")
	k.vz("start", "writer")
	if note := k.inside("writer", "cat /note"); note != "kept" {
		t.Errorf("the note is %q", note)
	}
	if c := vzJSON[api.Container](k, "show", "idle"); c.State != cluster.Running || c.Restarted != 0 {
		t.Errorf("idle is %s, with %d restarts", c.State, c.Restarted)
	}
}

// wantStall runs a command that must end by itself, and name the disk of the writer.
func (k *kit) wantStall(args ...string) {
	k.t.Helper()
	began := time.Now()
	out, err := k.try(nil, args...)
	said := fmt.Sprint(out, err)
	k.t.Logf("after %.0f s: %s", time.Since(began).Seconds(), said)
	named := regexp.MustCompile(`the private layer of writer \(\d+\) in storage pool common`)
	timedOut := strings.Contains(said, "is still stopping") || strings.Contains(said, "signal: killed")
	if timedOut || !named.MatchString(said) {
		k.t.Errorf("vzcluster %s did not return with the stalled disk", strings.Join(args, " "))
	}
}
