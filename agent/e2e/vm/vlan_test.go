package vm

import (
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Containers of a VLAN reach each other over the hosts' uplinks, also after a migration.
func TestVLANJoinsHosts(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.vz("network", "create", "tagged", "--vlan", "77", "--pool", "10.77.0.0/24")
	k.vzAfterTest("network", "rm", "tagged")
	server := k.run("server", "busybox", "--host", "host1", "--network", "tagged")
	k.run("caller", "busybox", "--host", "host2", "--network", "tagged")
	reached := func(when string) {
		t.Helper()
		k.waitFor("the server is reached "+when, func() error {
			_, err := k.try(nil, "exec", "caller", "--", "ping", "-c", "1", "-W", "10", address(server))
			return err
		})
	}
	reached("at first")
	k.migrate("server")
	reached("on one host")
	k.migrate("caller")
	reached("on two hosts again")
}
