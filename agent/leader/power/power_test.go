package power

import (
	"testing"
)

func TestMagicPacket(t *testing.T) {
	p := magicPacket([]byte{2, 0, 0, 0, 0, 9})
	if len(p) != 102 || p[0] != 0xff || p[101] != 9 || p[6] != 2 {
		t.Errorf("the packet is %x", p)
	}
}
