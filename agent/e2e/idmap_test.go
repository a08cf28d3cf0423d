package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/e2e/identitytest"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile/tartest"
	"github.com/vzcluster/vzcluster/runtime/rootfs/idmap"
)

// Host2 assembles roots as a host does whose kernel cannot idmap an overlay. Running processes, suspended ones and
// snapshots with memory move in both directions.
func TestContainersMoveBetweenWaysOfIdmapping(t *testing.T) {
	k := ownLab(t, "idmap", 2)
	k.on("host2", `sed -i 's/idmap_layers:.*/idmap_layers: true/' /etc/vzcluster/agent.yaml`)
	if err := k.lab.Kill(t.Context(), "host2", true); err != nil {
		t.Fatal(err)
	}
	if err := k.lab.Start(t.Context(), "host2"); err != nil {
		t.Fatal(err)
	}
	k.waitForMembers(k.lab.Hosts())

	c := k.run("c", "busybox", "--host", "host1", "--feature", "nesting")
	sample := tartest.Tree(t)
	k.vz("cp", sample, "c:/root/sample")
	k.copyProgram(c, testProgram(t, "watcher"), "/bin/watcher")
	k.inside("c", `set -e; mkdir /data /var/lib/docker/upper /var/lib/docker/work; cd /data; printf content >deleted
		setsid watcher deleted /etc/passwd /data </dev/null >/dev/null 2>&1 &`)
	k.waitInside("c", "test -e /events")
	k.inside("c", "rm /data/deleted")
	numbers := identitytest.Numbers("%i %u:%g %a")
	before := k.inside("c", numbers)

	check := func(when, host string) {
		t.Helper()
		idmapped := k.inside("c", `grep -c ' / / [^ ]*idmapped.* - overlay' /proc/1/mountinfo || true`) == "1"
		if want := host == "host1" && idmap.SupportsOverlay(); idmapped != want {
			t.Errorf("after %s to %s, the overlay is idmapped: %t", when, host, idmapped)
		}
		if now := k.inside("c", numbers); now != before {
			t.Errorf("after %s to %s, the files are\n%s\nand were\n%s", when, host, now, before)
		}
		k.checkCopy("c", "/root/sample", sample)
		k.inside("c", ": >/events; touch /etc/passwd")
		k.waitInside("c", "grep -x '/etc/passwd /data content' /events")
		const nested = `cd /var/lib/docker; unshare -m sh -ec 'mount -t overlay overlay \
			-o userxattr,lowerdir=/etc,upperdir=upper,workdir=work /data; echo %s >>/data/group; cat /data/group'`
		if got := k.inside("c", fmt.Sprintf(nested, host)); !strings.HasSuffix(got, host) {
			t.Errorf("after %s to %s, a nested overlay has %q", when, host, got)
		}
	}
	for _, host := range []string{"host2", "host1"} {
		k.vz("snapshot", "create", "c", "before-"+host, "--memory")
		k.migrate("c", host, "--mode", "live")
		check("a migration", host)
		k.vz("snapshot", "switch", "-y", "c", "before-"+host)
		check("the move of a snapshot", host)
	}
	for _, host := range []string{"host2", "host1"} {
		k.vz("suspend", "c")
		k.vz("migrate", "c", host)
		k.vz("resume", "c")
		check("a suspended move", host)
	}
}
