package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/fault"
)

const (
	// 32 MiB in one file, 8 in small ones, and changes to the template.
	someFiles = `mkdir /data; cd /data; head -c 32m /dev/urandom >big; for i in $(seq 128); do head -c 64k /dev/urandom >f$i; done
		ln f100 linked; rm /etc/os-release; echo >>/etc/group`
	fewChanges = `cd /data; echo %[1]d | dd of=big bs=1M seek=%[1]d conv=notrunc 2>/dev/null; rm f%[1]d; echo %[1]d >new%[1]d; chown %[1]d f99`
	allFiles   = `cd /data; (cat * /etc/group; stat -c '%n %u %a %h %Y' *; ls /etc/os-release 2>&1) | sha256sum`
)

// TestSnapshotsMigrate checks that each snapshot is the same after its container has migrated.
func TestSnapshotsMigrate(t *testing.T) {
	k := ownLab(t, "snapshots", 2)
	k.run("web", "busybox", "--host", "host2", "--disk", "64M", "--cpus", "1")
	k.inside("web", someFiles)
	k.inside("web", "httpd -p 80; httpd -p 81")
	k.vz("set", "web", "--disk-soft", "30M", "--inodes-soft", "100", "--open-files-soft", "4", "--sockets-soft", "1")
	if counted, told := k.vz("ubc", "web"), k.vz("events", "web"); strings.Count(told, "above its soft limit") != 4 {
		t.Errorf("it is above four soft limits:\n%s\n%s", counted, told)
	}
	was := map[string]string{}
	for i := 1; i <= 2; i++ {
		name := fmt.Sprint("day", i)
		was[name] = k.inside("web", allFiles)
		k.vz("snapshot", "create", "web", name, fmt.Sprint("--memory=", i == 2))
		k.inside("web", fmt.Sprintf(fewChanges, i))
	}
	now := k.inside("web", allFiles)
	k.migrate("web", "host1")
	if k.inside("web", allFiles) != now {
		t.Error("it has other files")
	}
	for name, files := range was {
		k.vz("snapshot", "switch", "-y", "web", name)
		if k.inside("web", allFiles) != files {
			t.Errorf("%s has other files", name)
		}
	}
}

// TestReplica keeps a standby up to date, also after both agents were killed. The standby then takes over from a lost
// host.
func TestReplica(t *testing.T) {
	k := ownLab(t, "replica", 3)
	k.ensureTemplate("busybox")
	web := vzJSON[api.Container](k, "run", "web", "--template", "busybox", "--host", "host2")
	k.run("other", "busybox", "--host", "host3")
	k.inside("web", someFiles)
	k.mustFail(2, []string{"--host"}, "replicate", "web", "standby")
	k.mustFail(1, []string{"not a replica"}, "replicate", "web", "other")
	for i, most := range []int64{44 << 20, 2 << 20, 2 << 20} {
		if i == 2 {
			k.killAgent("host2")
			k.killAgent("host3")
		}
		k.inside("web", fmt.Sprintf(fewChanges, i+1))
		sent := vzJSON[api.Container](k, "replicate", "web", "standby", "--host", "host3").Replica.Bytes
		if t.Logf("%d KiB were sent", sent>>10); sent > most || sent == 0 {
			t.Error("the transfer does not match the size of the changes")
		}
	}
	k.mustFail(1, []string{"disabled"}, "start", "standby")

	k.vz("replicate", "web", "trial", "--host", "host3")
	k.vz("set", "trial", "--disabled=false")
	k.vz("set", "trial", "--disabled")
	k.mustFail(1, []string{"not a replica"}, "replicate", "web", "trial")

	files := k.inside("web", allFiles)
	k.vz("stop", "web", "--force")
	k.on("host2", fmt.Sprintf("rm /var/lib/vzcluster/containers/%d/layer.img", web.ID))
	k.mustFail(1, []string{"is missing on host2"}, "replicate", "web", "standby")
	if err := k.lab.PowerOff(t.Context(), "host2"); err != nil {
		t.Fatal(err)
	}
	k.waitFor("the host is removed", 2*recoveryTimeout, func() error {
		if r := k.try("host", "leave", "host2", "--force", "--yes"); r.code != 0 {
			return fmt.Errorf("%s", r)
		}
		return nil
	})
	k.vz("set", "standby", "--disabled=false", "--pin", "none", "--ip", address(web))
	k.vz("rename", "standby", "web")
	k.vz("start", "web")
	if k.inside("web", allFiles) != files {
		t.Error("the replica has other files than its original had")
	}
}

// TestReplicationUnderFaults injects faults at each step of a replication. The replica must always have the files of
// one instant, and a retry must succeed.
func TestReplicationUnderFaults(t *testing.T) {
	c := newCrashLab(t, "replicafaults", 3)
	c.inside(c.name, "echo first >/root/note")
	hostOf := c.assignRoles()
	replica, was := vzJSON[api.Container](c.kit, "replicate", c.name, "standby", "--host", hostOf["target"]), "first"
	read := func() string { return c.readNoteOn(replica.Host, replica.ID) }
	for _, h := range []injection{{role: "source", point: "roots.read"}, {role: "target", point: "roots.write"}, {role: "target", point: "roots.exchange"}} {
		for _, h.action = range []fault.Action{fault.Fail, fault.Kill} {
			now := h.String()
			c.inside(c.name, "echo "+now+" >/root/note")
			c.arm(hostOf, h)
			r := c.try("replicate", c.name, "standby")
			if got := read(); !c.reached(hostOf, h) || got != now && (got != was || r.code == 0) {
				t.Errorf("%s: the replica has %q after %v", h, got, r)
			}
			c.disarm()
			c.waitFor(now+": a repeat succeeds", recoveryTimeout, func() error {
				if r := c.try("replicate", c.name, "standby"); r.code != 0 {
					return fmt.Errorf("%v", r)
				}
				return nil
			})
			if was = read(); was != now {
				t.Errorf("%s: after the repeat the replica has %q", h, was)
			}
		}
	}
}
