package network

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

// The neighbour table of the host still has the MAC of a destroyed container when the next one gets its address.
func TestReadyIgnoresFormerUsersOfAnAddress(t *testing.T) {
	n := newNetwork(t, Config{Address: "10.77.0.1/16"})
	former, other := newContainer(t, 1), newContainer(t, 2)
	plug(t, n, 101, former, false)
	plug(t, n, 102, other, false) // keeps the bridge up, and with it the table
	next := former.nic
	next.MAC = "02:00:0a:4d:01:63"
	if why, err := n.Ready(t.Context(), []runtime.NIC{next}); err != nil || !strings.Contains(why, former.nic.MAC) {
		t.Fatalf("while the address is in use: %q, %v", why, err)
	}
	if err := n.Unplug(101); err != nil {
		t.Fatal(err)
	}
	if why, err := n.Ready(t.Context(), []runtime.NIC{next}); err != nil || why != "" {
		t.Fatalf("after its user is gone: %q, %v", why, err)
	}
}
