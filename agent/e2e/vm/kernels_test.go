package vm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/lab/vm"
)

// A container moves between Linux 6.12 and 6.1 until a process calls getrandom of glibc 2.41, whose mapping the older
// kernel cannot restore.
func TestMoveToOlderKernelIsRefused(t *testing.T) {
	runAlone(t)
	k := ownLab(t, vm.Options{
		Hosts: 2, Binary: shared.vzcluster, Memory: 768 << 20, Suites: map[int]string{1: "bookworm"},
	})
	k.waitForCluster()
	k.randomizeAddresses()
	k.run("web", "busybox", "--host", "host1")
	k.inside("web", "setsid sleep 9999 </dev/null >/dev/shm/open 2>&1 &") // it requires the device number
	k.migrate("web")
	k.vz("suspend", "web")
	k.vz("resume", "web")
	k.migrate("web")

	k.on("host1", `tar -ch /usr/bin/bash $(ldd /usr/bin/bash | grep -o '/[^ ]*') | vzcluster exec web -- tar -xC /`)
	k.inside("web", `setsid /usr/bin/bash -c 'echo $SRANDOM >/drawn; sleep 9999; true' </dev/null >/dev/null 2>&1 &
		until [ -s /drawn ]; do sleep 1; done`)
	if _, err := k.try(nil, "migrate", "web", "host2"); err == nil || !strings.Contains(err.Error(), "MAP_DROPPABLE") {
		t.Errorf("the migration must be refused with the name of the feature: %v", err)
	}
	k.waitFor("plans know the feature", func() error { // its host reports it after the next scan
		out, err := k.try(nil, "host", "drain", "--dry-run", "host1")
		if said := fmt.Sprint(out, err); !strings.Contains(said, "older kernel") {
			return fmt.Errorf("the plan is %s", said)
		}
		return nil
	})
	k.inside("web", "pidof bash")
}
