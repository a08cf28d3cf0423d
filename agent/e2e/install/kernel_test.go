package install

import (
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestNetworkOnOldestKernel runs the tests of package network on Debian 12. Its kernel refuses some nftables rules that
// newer ones accept.
func TestNetworkOnOldestKernel(t *testing.T) {
	deb, tests := builtPackage(t), filepath.Join(t.TempDir(), "network.test")
	local(t, `cd "$1" && CGO_ENABLED=0 go test -c -o "$2"`, testenv.Path("runtime/network"), tests)
	l, err := vm.UpFresh(t.Context(), vm.FreshOptions{
		Suites: []string{"bookworm"}, Packages: imagePackages(t, deb), Memory: 1536 << 20,
		Files: map[string]string{"network.test": tests}, Progress: func(step string) { t.Log(step) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Down(); err != nil {
			t.Error(err)
		}
	})
	on(t, l.Machines()[0], "install /opt/lab/network.test /tmp && /tmp/network.test -test.v -test.timeout 10m >&2")
}
