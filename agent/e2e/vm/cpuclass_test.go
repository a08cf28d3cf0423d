package vm

import (
	"errors"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/cluster"
)

// model is the CPU of the shared lab.
const model = "max,aes=off,pclmulqdq=off,erms=off,fsrm=off"

// labWithCPUs creates a lab for one test, with one machine for each CPU.
func labWithCPUs(t *testing.T, cpus ...vm.CPU) *kit {
	t.Helper()
	runAlone(t)
	return ownLab(t, vm.Options{Hosts: len(cpus), Binary: shared.vzcluster, Memory: 768 << 20, CPUs: cpus})
}

// The second CPU has all features of the first, and more registers. Processes move in neither direction.
func TestOtherCPUIsRefused(t *testing.T) {
	k := labWithCPUs(t, vm.CPU{Model: model + ",pku=off,mpx=off"}, vm.CPU{Model: model})
	refused := func(exit, why string, args ...string) {
		t.Helper()
		before := vzJSON[api.Container](k, "show", "web")
		_, err := k.try(nil, args...)
		if err == nil || !strings.Contains(err.Error(), "exit status "+exit) || !strings.Contains(err.Error(), why) {
			t.Fatalf("%v: want a refusal with %q, got %v", args, why, err)
		}
		t.Log(err)
		if c := vzJSON[api.Container](k, "show", "web"); c.Host != before.Host || c.State != cluster.Running {
			t.Fatalf("after %v, it is %s on %s", args, c.State, c.Host)
		}
	}
	k.run("web", "busybox", "--host", "host1")
	k.vz("snapshot", "create", "web", "s", "--memory")
	refused("7", "it adds mpx, pku; its XSAVE area has", "migrate", "web")
	refused("4", "needs a restart", "host", "drain", "host1")
	k.vz("migrate", "web", "--mode", "auto")
	refused("7", "it lacks mpx, pku; its XSAVE area has", "migrate", "web")
	refused("7", "--discard-memory", "snapshot", "switch", "-y", "web", "s")
}

// A kernel that leaves registers disabled puts its host into the class of a CPU that lacks them. Those of MPX stand in
// for those of AVX-512, which QEMU does not emulate: both lie in the middle of the XSAVE area.
func TestLeveledCPUs(t *testing.T) {
	k := labWithCPUs(t, vm.CPU{Model: model, KernelArgs: "clearcpuid=mpx"}, vm.CPU{Model: model + ",mpx=off"})
	k.run("web", "busybox", "--host", "host1")
	k.inside("web", `setsid awk 'BEGIN { for (;;) { s = 0; for (i = 1; i <= 2000; i++) s += i / 4; `+
		`print s; fflush(); system("sleep 0.1") } }' >>/sums 2>&1 </dev/null &`)
	for range 2 {
		k.migrate("web")
		before := k.inside("web", "wc -l </sums")
		k.waitFor("the program continues", func() error {
			if k.inside("web", "wc -l </sums") == before {
				return errors.New("it prints nothing")
			}
			return nil
		})
	}
	if sums := k.inside("web", "sort -u /sums"); sums != "500250" {
		t.Errorf("the sums are %q", sums)
	}
}
