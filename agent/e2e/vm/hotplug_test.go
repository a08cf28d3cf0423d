package vm

import (
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestVolumeIsAddedAndGrowsWhileRunning needs CAP_SYS_RESOURCE. The memory is then saved in each way that has rounds.
func TestVolumeIsAddedAndGrowsWhileRunning(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.vz("volume", "create", "grows", "--size", "16M")
	k.vzAfterTest("volume", "rm", "-y", "grows")
	k.on("host2", "mkdir -p /second")
	k.vz("storage", "create", "second", "--dir", "/second", "--host", "host2")
	k.run("hot", "busybox", "--host", "host1", "--disk", "32M")
	k.vz("set", "hot", "--volume", "grows:/data", "--bind", "/usr/share:/host:ro:shared")
	k.inside("hot", "! mount -o remount,bind,rw /host")
	k.vz("volume", "resize", "grows", "64M")
	k.inside("hot", "yes | head -c 30000000 >/data/file && md5sum /data/file >/dev/shm/sum")

	const check = "md5sum -c /dev/shm/sum"
	k.migrate("hot")
	k.vz("snapshot", "create", "hot", "s", "--memory")
	k.inside("hot", check+" && rm /data/file /dev/shm/sum")
	k.vz("snapshot", "switch", "-y", "hot", "s")
	k.vz("snapshot", "rm", "-y", "hot", "s")
	k.vz("clone", "hot", "copy", "--memory")
	k.inside("copy", check)
	k.vz("destroy", "-y", "-f", "--now", "--volumes", "copy")
	k.vz("migrate", "hot", "--storage", "second")
	k.vz("sleep", "hot")
	k.inside("hot", check)
	k.vz("set", "hot", "--unbind", "/data", "--unbind", "/host")
	k.inside("hot", "! test -e /data/file")
}
