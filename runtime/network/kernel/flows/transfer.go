package flows

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/conntrack"
)

// entry is a flow as it travels between hosts.
type entry struct {
	Proto, State uint8
	Status       uint8  // its lowest byte
	Timeout      uint32 // seconds
	Ends         [2]struct{ From, To endpoint }
}

type endpoint struct {
	Address [16]byte
	Port    uint16
}

func (e endpoint) parse() netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom16(e.Address).Unmap(), e.Port)
}

func (e entry) flow() (f runtime.Flow) {
	for i, end := range e.Ends {
		f.Ends[i] = runtime.FlowEnd{Proto: e.Proto, From: end.From.parse(), To: end.To.parse()}
	}
	return f
}

// recentlyClosed is how long, in seconds, a closed connection may still retransmit its last segments. Older ones are
// most of a busy host's table.
const recentlyClosed = 10

// Export returns the flows that are translated to or from some addresses, for Import. With ended it includes the TCP
// connections that have just closed. The result is not nil.
func Export(addresses []netip.Addr, ended bool) ([]byte, error) {
	var all []entry
	var newest uint32 // timeout of a connection in TIME_WAIT
	err := withTable(func(t conntrack.Table) error {
		entries, err := t.List()
		for _, listed := range entries {
			f, ok := listed.Flow()
			if !ok || !f.Uses(addresses...) {
				continue
			}
			e := entry{
				Proto: f.Ends[0].Proto, State: listed.TCPState(), Status: uint8(listed.Status()),
				Timeout: listed.Timeout(),
			}
			for i, end := range f.Ends {
				e.Ends[i].From = endpoint{end.From.Addr().As16(), end.From.Port()}
				e.Ends[i].To = endpoint{end.To.Addr().As16(), end.To.Port()}
			}
			all = append(all, e)
			if e.State == conntrack.TimeWait {
				newest = max(newest, e.Timeout)
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	all = slices.DeleteFunc(all, func(e entry) bool {
		if !ended {
			return e.State == conntrack.TimeWait || e.State == conntrack.Closed
		}
		return e.State == conntrack.TimeWait && e.Timeout+recentlyClosed < newest
	})
	return binary.Append([]byte{}, binary.BigEndian, all)
}

// Import replaces the flows of some addresses with a result of Export. It refuses flows of other addresses.
func Import(addresses []netip.Addr, exported []byte) error {
	all := make([]entry, len(exported)/binary.Size(entry{}))
	n, err := binary.Decode(exported, binary.BigEndian, all)
	complete := err == nil && n == len(exported)
	if len(exported) > 0 && !complete {
		return fmt.Errorf("%d bytes are no list of connections", len(exported))
	}
	if slices.ContainsFunc(all, func(e entry) bool { return !e.flow().Uses(addresses...) }) {
		return fmt.Errorf("a connection does not use any of the addresses %v", addresses)
	}

	old, err := List()
	if err != nil {
		return err
	}
	old = slices.DeleteFunc(old, func(f runtime.Flow) bool { return !f.Uses(addresses...) })
	if err := Untrack(old); err != nil {
		return err
	}

	if len(all) == 0 {
		return nil
	}
	return open(func(t conntrack.Table) error {
		for _, e := range all {
			creation := conntrack.NewEntry(e.flow(), e.State, uint32(e.Status), max(1, e.Timeout)).Creation()
			err := t.Create(creation)
			if errors.Is(err, unix.EEXIST) { // this host has tracked the container's end with another translation
				for _, end := range e.flow().Ends {
					_ = t.Delete(end)
				}
				err = t.Create(creation)
			}
			if err != nil && !errors.Is(err, unix.EEXIST) {
				return err
			}
		}
		return nil
	})
}
