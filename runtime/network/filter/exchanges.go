package filter

import (
	"errors"
	"slices"

	"github.com/google/nftables"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// The UDP exchanges that a container's firewall has allowed move with the container. Otherwise a policy of deny would
// drop the next datagram of the peer.

// Exchanges returns the keys of udpFlows by the MAC of each NIC.
func (r *Rules) Exchanges(id int, nics []runtime.NIC) (map[string][][]byte, error) {
	all := map[string][][]byte{}
	return all, r.forFirewalls(id, nics, func(c *nftables.Conn, nic runtime.NIC, set *nftables.Set) error {
		elements, err := c.GetSetElements(set)
		for _, e := range elements {
			all[nic.MAC] = append(all[nic.MAC], e.Key)
		}
		if isAbsent(err) { // the rules were flushed
			return nil
		}
		return err
	})
}

// AllowExchanges allows these exchanges for another flowTimeout.
func (r *Rules) AllowExchanges(id int, nics []runtime.NIC, all map[string][][]byte) error {
	return r.forFirewalls(id, nics, func(c *nftables.Conn, nic runtime.NIC, set *nftables.Set) (err error) {
		var elements []nftables.SetElement
		for _, key := range all[nic.MAC] {
			if len(key) == int(set.KeyType.Bytes) && len(elements) < int(set.Size) {
				elements = append(elements, nftables.SetElement{Key: key})
			}
		}
		for batch := range slices.Chunk(elements, 256) {
			err = errors.Join(err, c.SetAddElements(set, batch), c.Flush())
		}
		return err
	})
}

func (r *Rules) forFirewalls(
	id int, nics []runtime.NIC, do func(*nftables.Conn, runtime.NIC, *nftables.Set) error,
) (err error) {
	for _, nic := range nics {
		if port := naming.Port(id, nic.Index); nic.Firewall != nil {
			err = errors.Join(err, r.withConn(func(c *nftables.Conn) error {
				return errors.Join(do(c, nic, udpFlows(guardTable(), port, false)),
					do(c, nic, udpFlows(guardTable(), port, true)))
			}))
		}
	}
	return err
}
