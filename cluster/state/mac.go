package state

import (
	"net"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// HasIndexedMACs reports whether some container has a MAC address that does not follow from its CTID.
func (s *State) HasIndexedMACs() bool { return s.containers.macs.len() > 0 }

// indexMACs adds (by 1) or removes (by -1) the MAC addresses of a container that do not follow from its CTID.
func (t *table) indexMACs(c *cluster.Container, by int) {
	for _, n := range c.AllNICs() {
		if n.MAC == "" || n.MAC == cluster.MACOf(c.ID, n.Index) {
			continue
		}
		if by > 0 {
			t.macs.put([]byte(n.MAC), c.ID)
		} else if id, _ := t.macs.get([]byte(n.MAC)); id == c.ID { // an exchange may have passed it on already
			t.macs.drop([]byte(n.MAC))
		}
	}
}

// macOwner returns the container that has a MAC address, or nil. ct overrides its stored version.
func (s *State) macOwner(mac string, ct *cluster.Container) *cluster.Container {
	id, indexed := s.containers.macs.get([]byte(mac))
	if b, _ := net.ParseMAC(mac); !indexed && len(b) == 6 {
		id = int(b[3])<<16 | int(b[4])<<8 | int(b[5])
	}
	has := func(c *cluster.Container) bool {
		return slices.ContainsFunc(c.AllNICs(), func(n cluster.NIC) bool { return n.MAC == mac })
	}
	if has(ct) {
		return ct
	}
	if c := s.containers.get(id); c != nil && id != ct.ID && has(c) {
		return c
	}
	return nil
}

// hostWithMAC returns the name of the host that has a MAC address, or "".
func (s *State) hostWithMAC(mac string) string {
	for _, h := range s.hostList() {
		if slices.Contains(h.MACs, mac) {
			return h.Name
		}
	}
	return ""
}

// chooseMAC returns the MAC address for an interface of ct that has none yet. A request for an address of the cluster's
// own range is the same as none, because any user may send the record of another container as a request.
func (s *State) chooseMAC(ct *cluster.Container, index int, request string) (string, error) {
	mac, err := cluster.ParseMAC(cluster.ChosenMAC(request))
	if err != nil {
		return "", err
	}
	if mac == "" {
		return s.assignMAC(ct, index), nil
	}
	if h := s.hostWithMAC(mac); h != "" {
		return "", cluster.Refuse(cluster.ErrConflict,
			"the MAC address %s belongs to host %s; choose another one, or auto", mac, h)
	}
	if o := s.macOwner(mac, ct); o == ct {
		return "", cluster.Refuse(cluster.ErrConflict,
			"the MAC address %s is taken by another interface of %s; choose another one", mac, ct.Ref())
	} else if o != nil {
		return "", cluster.Refuse(cluster.ErrConflict, "the MAC address %s is taken by %s; choose another one, or auto",
			mac, describeAsOwner(o))
	}
	return mac, nil
}

// assignMAC returns a free MAC address of the cluster's own range.
func (s *State) assignMAC(ct *cluster.Container, index int) string {
	mac := cluster.MACOf(ct.ID, index)
	for id := cluster.MaxCTID; s.macOwner(mac, ct) != nil; id-- { // a restored container has inherited it
		mac = cluster.MACOf(id, index)
	}
	return mac
}

// setMAC changes the MAC address of eth0. A request for an assigned address keeps one that is assigned.
func (s *State) setMAC(ct *cluster.Container, request string) (err error) {
	if cluster.ChosenMAC(request) != cluster.ChosenMAC(ct.MAC) {
		ct.MAC = ""
		ct.MAC, err = s.chooseMAC(ct, 0, request)
	}
	return err
}

// reclaimMACs gives the interfaces of ct the former MAC addresses of those with the same names, also assigned ones. It
// returns the interfaces of former whose address is taken or invalid.
func (s *State) reclaimMACs(ct *cluster.Container, former []cluster.NIC) (lost []cluster.NIC) {
	first, last := cluster.MACRange()
	for _, was := range former {
		nic, ok := ct.NIC(was.Name)
		if !ok || was.MAC == "" || was.MAC == nic.MAC {
			continue
		}
		parsed, _ := net.ParseMAC(was.MAC)
		chosen, _ := cluster.ParseMAC(was.MAC)
		canonical := len(parsed) == 6 && parsed.String() == was.MAC
		assignable := canonical && first <= was.MAC && was.MAC <= last
		valid := chosen == was.MAC || assignable
		if !valid || s.macOwner(was.MAC, ct) != nil || s.hostWithMAC(was.MAC) != "" {
			lost = append(lost, was)
			continue
		}
		nic.MAC = was.MAC
		ct.PutNIC(nic)
	}
	return lost
}

// exchangeMACs exchanges the MAC addresses of the interfaces that have the same name in two containers, if both exist.
func (s *State) exchangeMACs(first, second int) {
	if s.Container(first) == nil || s.Container(second) == nil {
		return
	}
	a := *s.Container(first)
	b := *s.Container(second)
	for _, ofA := range a.AllNICs() {
		if ofB, ok := b.NIC(ofA.Name); ok {
			ofA.MAC, ofB.MAC = ofB.MAC, ofA.MAC
			a.PutNIC(ofA)
			b.PutNIC(ofB)
		}
	}
	s.putContainer(&a)
	s.putContainer(&b)
}
