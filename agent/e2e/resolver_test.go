package e2e

import (
	"strings"
	"testing"
)

// A container that asked its old host first would wait for a timeout at each lookup during that host's maintenance.
func TestMigratedContainerAsksItsNewHostFirst(t *testing.T) {
	k := sharedLab(t)
	name := k.run("resolving", "busybox").Name
	const first = "grep -m 1 ^nameserver /etc/resolv.conf"
	before := k.inside(name, first)
	k.migrate(name)
	k.waitInside(name, `test "$(`+first+`)" != '`+before+`'`)
	address := strings.TrimPrefix(k.inside(name, first), "nameserver ")
	if out, _ := k.on(k.show(name).Host, "ip -o address"); !strings.Contains(out, " "+address+"/") {
		t.Errorf("it asks %s first, and its host has\n%s", address, out)
	}
}
