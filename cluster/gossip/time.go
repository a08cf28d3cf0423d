package gossip

import (
	"encoding/binary"
	"time"

	"github.com/hashicorp/memberlist"
)

// Clock compares the wall clocks of the hosts. Package clock implements it.
type Clock interface {
	Wall() time.Time
	Observe(host string, wall time.Time)
	Forget(host string)
}

// timeExchange implements memberlist.PingDelegate. It adds the wall clock to the answer to each probe, in Unix
// milliseconds. Unlike a call with TLS, that works between hosts whose clocks are years apart.
type timeExchange struct{ clock Clock }

func (x timeExchange) AckPayload() []byte {
	return binary.AppendVarint(nil, x.clock.Wall().UnixMilli())
}

func (x timeExchange) NotifyPingComplete(other *memberlist.Node, _ time.Duration, payload []byte) {
	var wall time.Time
	if ms, n := binary.Varint(payload); n > 0 {
		wall = time.UnixMilli(ms)
	}
	x.clock.Observe(other.Name, wall)
}
