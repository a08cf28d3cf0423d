package install

import (
	"path"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// kernelPackages lists the packages below runtime that program the kernel's network, each with the pattern of the tests
// whose programs the image lacks.
var kernelPackages = []struct{ dir, skip string }{
	{"network/filter", ""},
	{"network/fence", ""},
	{"network/conntrack", ""},
	{"network/nameserver", "TestSameAnswersAsNSD"},
	{"network/probe", "TestAdviceSuffices/(iptables|legacy)"},
	{"network", "TestUnmigratableStateIsReported/(ipsets|owner)"},
}

// TestNetworkOnOldestKernel runs the network tests on Debian 12. Its kernel has no tcx, and refuses some nftables rules
// that newer ones accept.
func TestNetworkOnOldestKernel(t *testing.T) {
	needMachines(t)
	binaries := map[string]string{}
	for _, p := range kernelPackages {
		name := path.Base(p.dir)
		binaries[name] = filepath.Join(t.TempDir(), name)
		local(t, `cd "$1" && CGO_ENABLED=0 go test -c -o "$2"`, testenv.Path("runtime/"+p.dir), binaries[name])
	}
	l, err := vm.UpFresh(t.Context(), vm.FreshOptions{
		Suites: []string{"bookworm"}, Memory: 1536 << 20, Files: binaries, Progress: func(step string) { t.Log(step) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Down(); err != nil {
			t.Error(err)
		}
	})
	for _, p := range kernelPackages {
		name := path.Base(p.dir)
		t.Run(name, func(t *testing.T) {
			on(t, l.Machines()[0],
				"VZCLUSTER_TEST_STRICT=1 /opt/lab/"+name+" -test.timeout 25m -test.skip '"+p.skip+"' >&2")
		})
	}
}
