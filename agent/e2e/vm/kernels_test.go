package vm

import (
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
	for _, refusal := range [][2]string{{"migrate web host2", "MAP_DROPPABLE"}, {"host drain host1", "older kernel"}} {
		command, why := refusal[0], refusal[1]
		_, err := k.try(nil, strings.Fields(command)...)
		if err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%s: want a refusal with %q, got %v", command, why, err)
		}
	}
	k.inside("web", "pidof bash")
}
