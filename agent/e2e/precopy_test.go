package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/fault"
)

// Memory is copied while the guest writes to it and to its disks. Each copy must still be of one instant.
func TestMemoryAndDisksAreOfOneInstant(t *testing.T) {
	k := ownLab(t, "instant", 1)
	k.on("host1", "mkdir "+secondPool)
	k.vz("storage", "create", "second", "--dir", secondPool)
	k.vz("volume", "create", "data", "--size", "32M")
	programs := filepath.Dir(testProgram(t, "lockstep"))
	k.run("one", "busybox", "--cpus", "0", "--disk", "48M", "--volume", "data:/data", "--host", "host1",
		"--bind", programs+":/programs:ro")
	k.inside("one", "setsid /programs/lockstep /root /data /dev/shm </dev/null >/complaint 2>&1 &")
	check := func(name, after string) {
		t.Helper()
		const twoCycles = `cycles() { cat /root/cycles 2>/dev/null | wc -l; }; end=$(($(cycles) + 2))
			until [ $(cycles) -ge $end -o -s /complaint ]; do sleep 0.05; done; cat /complaint`
		if complaint := k.inside(name, twoCycles); complaint != "" {
			t.Fatalf("%s after %s: %s", name, after, complaint)
		}
	}
	check("one", "its start")

	for _, command := range []string{
		"snapshot create one s --memory", "clone one two --memory", "migrate one --storage second",
	} {
		k.mustFail(exitRefused, []string{"predicted downtime"}, strings.Fields(command+" --max-downtime 1ms")...)
		k.vz(strings.Fields(command + " --max-downtime 1m")...)
		check("one", command)
	}
	check("two", "the clone")
	k.vz("snapshot", "switch", "one", "s", "--yes")
	check("one", "the switch")
	k.vz("suspend", "one") // its host directory blocks only a migration
	k.vz("start", "one")
	check("one", "the resume")
}

// The trial restore follows the thaw, when the files in a host directory have changed already.
func TestSnapshotWithMemoryOfAWriterInAHostDirectory(t *testing.T) {
	k := sharedLab(t)
	dir, err := os.MkdirTemp(shared.dir, "logs")
	k.must(err)
	k.run("writer", "busybox", "--cpus", "0", "--bind", dir+":/logs:shared")
	k.inside("writer", `setsid sh -c 'while echo line; do sleep 0.01; done' </dev/null >>/logs/log 2>&1 &`)
	if r := k.try("snapshot", "create", "writer", "s", "--memory"); !strings.Contains(r.String(), "(predicted: ") {
		t.Errorf("the snapshot reports no freeze: %v", r)
	}
}

// The processes have already ended when the files change.
func TestMoveBetweenPoolsOutlastsAWriterOnTheHost(t *testing.T) {
	k := newCrashLabOf(t, "writer", 1, "busybox")
	k.on("host1", "mkdir "+secondPool)
	k.vz("storage", "create", "second", "--dir", secondPool)
	dir, err := os.MkdirTemp(shared.dir, "files")
	k.must(err)
	file := filepath.Join(dir, "file")
	k.must(os.WriteFile(file, []byte("old"), 0o644))
	k.run("reader", "busybox", "--cpus", "0", "--disk", "48M", "--bind", dir+":/files:ro", "--host", "host1")
	pid := k.inside("reader", "setsid sleep 9999 </files/file >/dev/null 2>&1 & echo $!")
	k.inside("reader", "until grep -q sleep /proc/"+pid+"/comm; do sleep 0.01; done")

	hostOf := roles{localRole: "host1"}
	down := injection{localRole, "network.unplug", 1, fault.Hold}
	k.arm(hostOf, down)
	ended := make(chan result, 1)
	go func() { ended <- k.try("migrate", "reader", "--storage", "second") }()
	k.awaitHold(hostOf, down, ended)
	if len(ended) > 0 {
		t.Fatalf("it was not held: %v", <-ended)
	}
	k.must(os.WriteFile(file, []byte("longer"), 0o644))
	k.release(hostOf, down)
	if r := <-ended; r.code != 0 {
		t.Fatal(r)
	}
	k.inside("reader", "grep longer /proc/"+pid+"/fd/0")
}
