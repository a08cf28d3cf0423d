package vm

import (
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// On separate kernels each container has reserved device numbers, and with cgroup v2 systemd owns its cgroups.
func TestClonesWithMemoryBetweenKernels(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.run("model", debian, "--ram", "256M", "--host", "host1")
	k.waitForSystemd("model")
	k.inside("model", `redis-cli set motto unsaved; systemctl set-property --runtime redis-server MemoryMax=100M
		systemd-run -q -p User=daemon -p Delegate=yes -u holder sh -c 'exec sleep 9999 >/dev/shm/held'`)
	const devices = "stat -c %d / /run /dev/shm"
	seen := strings.Fields(k.inside("model", devices))
	k.vz("snapshot", "create", "model", "warm", "--memory")

	for name, host := range map[string]string{"beside": "host1", "elsewhere": "host2"} {
		k.vzAfterTest("destroy", "-y", "-f", "--now", name)
		k.vz("clone", "model", name, "--memory", "--snapshot", "warm", "--host", host, "--restart", "nginx")
		for device := range strings.FieldsSeq(k.inside(name, devices)) {
			if slices.Contains(seen, device) {
				t.Errorf("%s repeats the device number %s", name, device)
			}
			seen = append(seen, device)
		}
	}
	// Both moves need the numbers of a tmpfs with an open file, on a host that has a relative.
	k.migrate("model")
	k.migrate("elsewhere")
	for _, name := range []string{"beside", "elsewhere"} {
		k.waitForSystemd(name)
		got := k.inside(name, `hostname; redis-cli get motto; cd /sys/fs/cgroup/system.slice
			cat redis-server.service/memory.max; stat -c %U . holder.service`)
		if want := name + " unsaved 104857600 root daemon"; strings.Join(strings.Fields(got), " ") != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
