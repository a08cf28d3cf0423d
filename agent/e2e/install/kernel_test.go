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
	deb, dir := builtPackage(t), t.TempDir()
	// The image has no nft, so this machine's comes with its libraries.
	local(t, `cd "$1" && CGO_ENABLED=0 go test -c -o "$2/network.test" && cd "$2" && nft=$(command -v nft) &&
		mkdir lib && cp "$nft" $(ldd "$nft" | grep -o '/[^ ]*') lib && tar -cf tests.tar network.test lib`,
		testenv.Path("runtime/network"), dir)
	l, err := vm.UpFresh(t.Context(), vm.FreshOptions{
		Suites: []string{"bookworm"}, Packages: imagePackages(t, deb), Memory: 1536 << 20,
		Files:    map[string]string{"tests.tar": filepath.Join(dir, "tests.tar")},
		Progress: func(step string) { t.Log(step) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Down(); err != nil {
			t.Error(err)
		}
	})
	on(t, l.Machines()[0], `mkdir /opt/tests && cd /opt/tests && tar -xf /opt/lab/tests.tar
		printf '#!/bin/sh\nexec %s --library-path %s %s "$@"\n' $PWD/lib/ld-* $PWD/lib $PWD/lib/nft >/usr/sbin/nft
		chmod +x /usr/sbin/nft
		export VZCLUSTER_TEST_STRICT=1
		./network.test -test.timeout 12m -test.skip 'TestUnmigratableStateIsReported/(ipsets|owner)' >&2`)
}
