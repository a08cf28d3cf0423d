package monitor

import (
	"time"

	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// rate is a per-second limit of a container, with the total used so far.
type rate struct {
	name    string
	limit   int64
	total   int64
	message string
}

func hasRates(l cluster.Limits) bool {
	return l.ReadRate+l.WriteRate+l.ReadIOPS+l.WriteIOPS+int64(l.NetIn)+int64(l.NetOut) > 0
}

// ratesOf returns the rate limits that c has. The kernel does not count the delays and drops that they cause, so a
// limit counts as hit when the container used its allowance between two samples.
func ratesOf(c *cluster.Container, u runtime.Usage) (all []rate) {
	l := spec.Limits(c)
	nics := int64(len(c.AllNICs())) // the limit is per interface, but the counters are summed
	for _, r := range []rate{
		{"read-rate", l.ReadRate, u.Read, "it hit its disk read bandwidth limit"},
		{"write-rate", l.WriteRate, u.Written, "it hit its disk write bandwidth limit"},
		{"read-iops", l.ReadIOPS, u.Reads, "it hit its disk read IOPS limit"},
		{"write-iops", l.WriteIOPS, u.Writes, "it hit its disk write IOPS limit"},
		{"net-in", l.Net.In * nics, u.Received, "it hit its inbound bandwidth limit"},
		{"net-out", l.Net.Out * nics, u.Sent, "it hit its outbound bandwidth limit"},
	} {
		if r.limit > 0 {
			r.message += "; raise --" + r.name
			all = append(all, r)
		}
	}
	return all
}

// reached reports whether the limit was hit since the previous sample.
func (r rate) reached(before int64, took time.Duration) bool {
	const enough = 0.9 // queues and lost packets leave gaps
	return took > 0 && float64(r.total-before) >= enough*float64(r.limit)*took.Seconds()
}
