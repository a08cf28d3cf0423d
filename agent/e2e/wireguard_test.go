package e2e

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/wireguard"
)

func TestEncryptionNeedsWireGuard(t *testing.T) {
	k := sharedLab(t)
	if wireguard.Supported() == nil {
		t.Skip("this kernel has WireGuard")
	}
	const why = "the kernel has no WireGuard"
	k.mustFail(api.CodeConflict.Exit(), []string{`host "host1"`, why, "doctor"},
		"network", "create", "secret", "--encrypt", "--pool", "10.31.0.0/24")
	for _, command := range [][]string{{"doctor"}, {"host", "show", "host2"}} {
		if r := k.try(command...); !strings.Contains(r.stdout, why) {
			t.Errorf("%s: %v", command, r)
		}
	}
}
