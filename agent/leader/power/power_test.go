package power

import (
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestMagicPacket(t *testing.T) {
	p := magicPacket([]byte{2, 0, 0, 0, 0, 9})
	if len(p) != 102 || p[0] != 0xff || p[101] != 9 || p[6] != 2 {
		t.Errorf("the packet is %x", p)
	}
}

func TestWakeWithAFutureDateIsOverdue(t *testing.T) {
	now := time.Now()
	if !Overdue(&cluster.Host{State: cluster.HostWaking, Since: now.AddDate(1, 0, 0)}, now) {
		t.Error("no other host is woken for a year")
	}
}
