package process

import (
	"net/netip"

	"github.com/vzcluster/vzcluster/runtime"
)

// Adapt gives the sockets in a checkpoint the addresses of a clone, as far as CRIU's images lack them.
func Adapt(images string, r runtime.Renaming) error {
	s, err := stateImage.Read(images)
	if err != nil {
		return err
	}
	for _, p := range s.Processes {
		for i, f := range p.Files {
			p.Files[i].Portless = r.Address(f.Portless)
			for option, length := range map[string]int{"IP_MULTICAST_IF": 4, "IPV6_PKTINFO": 16} { // at their start
				value := f.Options[option]
				if address, valid := netip.AddrFromSlice(value[:min(length, len(value))]); valid {
					copy(value, r.Address(address).AsSlice())
				}
			}
		}
	}
	return s.save(images)
}
