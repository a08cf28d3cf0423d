// Package rtnl reads and writes the values of package object in the network namespace of its process, and reports the
// kernel's events about them. It decides nothing.
//
// The one rule for callers: a View keeps what it has read, so call Reset after a change.
package rtnl

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/mdlayher/netlink"
	iproute "github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

// View reads only what it is asked for, and each thing once. It is not safe for concurrent use.
type View struct {
	conn     *netlink.Conn
	byName   map[string]*Link // nil: it does not exist
	byIndex  map[int]*Link
	complete bool // the maps hold all interfaces
	lists    map[object.List]*object.Listing
	qdiscs   func() ([]iproute.Qdisc, error)
}

// Open returns an empty view.
func Open() (*View, error) {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, &netlink.Config{Strict: true}) // the kernel then filters dumps
	if err != nil {
		return nil, fmt.Errorf("cannot open a netlink socket: %w", err)
	}
	v := &View{conn: conn}
	v.Reset()
	return v, nil
}

// Close frees the socket. The differences of the view cannot be applied afterwards.
func (v *View) Close() { _ = v.conn.Close() }

// Reset forgets what was read.
func (v *View) Reset() {
	v.byName = map[string]*Link{}
	v.byIndex = map[int]*Link{}
	v.complete = false
	v.qdiscs = sync.OnceValues(func() ([]iproute.Qdisc, error) { return iproute.QdiscList(nil) })
	v.lists = map[object.List]*object.Listing{}
}

// Qdiscs returns those of all interfaces, because the kernel cannot list those of one.
func (v *View) Qdiscs() ([]iproute.Qdisc, error) { return v.qdiscs() }

// CompareLinks returns a difference for each interface in which diff finds a problem. Create makes a missing one.
func (v *View) CompareLinks(
	wanted []object.Link, diff object.LinkDiff, create func(object.Link) error,
) (all []drift.Difference, err error) {
	for _, want := range wanted {
		have, failed := v.find(want)
		if failed != nil {
			err = errors.Join(err, failed)
			continue
		}
		var existing *object.Link
		if have != nil {
			existing = &have.Link
		}
		if changes := diff(want, existing); len(changes) > 0 {
			writer := linkWriter{view: v, want: want, have: have, create: create}
			all = append(all, drift.Difference{
				Object: want.String(), Problem: changes[0].Problem,
				Apply: func() error { return writer.applyAll(changes) },
			})
		}
	}
	return all, err
}

// CompareEntries returns the differences in the entries of some kinds.
func (v *View) CompareEntries(want object.Set, kinds ...object.Kind) (all []drift.Difference, err error) {
	have := map[object.List]*object.Listing{}
	for _, l := range want.Lists(kinds...) {
		if have[l], err = v.List(l); err != nil {
			return nil, err
		}
	}
	for _, change := range want.Diff(have) {
		d := drift.Difference{Apply: func() error { return v.applyEntry(change) }}
		d.Object, d.Problem = change.Describe()
		all = append(all, d)
	}
	return all, nil
}

// request sends a message. It repeats a dump that a change has interrupted, but not for ever: a dump that lacks an
// entry only causes a needless write.
func (v *View) request(
	kind netlink.HeaderType, flags netlink.HeaderFlags, parts ...[]byte,
) (replies []netlink.Message, err error) {
	interrupted := func(m netlink.Message) bool { return m.Header.Flags&netlink.DumpInterrupted != 0 }
	header := netlink.Header{Type: kind, Flags: netlink.Request | flags}
	for range 3 {
		replies, err = v.conn.Execute(netlink.Message{Header: header, Data: slices.Concat(parts...)})
		if !slices.ContainsFunc(replies, interrupted) {
			break
		}
	}
	return replies, err
}

// attributes holds the attributes of a message by their type. Its methods return zero for a missing one.
type attributes [64][]byte

func parseAttributes(b []byte) (all attributes) {
	for len(b) >= unix.SizeofNlAttr {
		length := int(binary.NativeEndian.Uint16(b))
		kind := int(binary.NativeEndian.Uint16(b[2:]) &^ unix.NLA_F_NESTED)
		if length < unix.SizeofNlAttr || length > len(b) {
			break
		}
		if kind < len(all) {
			all[kind] = b[unix.SizeofNlAttr:length]
		}
		b = b[min(align(length), len(b)):]
	}
	return all
}

func align(length int) int { return (length + 3) &^ 3 }

func (a *attributes) number(kind int) int {
	switch b := a[kind]; len(b) {
	case 1:
		return int(b[0])
	case 4:
		return int(binary.NativeEndian.Uint32(b))
	}
	return 0
}

func (a *attributes) text(kind int) string { return strings.TrimRight(string(a[kind]), "\x00") }

// address returns the first of some attributes that exists.
func (a *attributes) address(kinds ...int) netip.Addr {
	for _, kind := range kinds {
		if address, ok := netip.AddrFromSlice(a[kind]); ok {
			return address
		}
	}
	return netip.Addr{}
}

func (a *attributes) mac(kind int) (mac object.MAC) {
	copy(mac[:], a[kind])
	return mac
}

func (a *attributes) hasAny(kinds ...int) bool {
	return slices.ContainsFunc(kinds, func(kind int) bool { return a[kind] != nil })
}

func attribute(kind uint16, parts ...[]byte) []byte {
	value := slices.Concat(parts...)
	b := make([]byte, align(unix.SizeofNlAttr+len(value)))
	binary.NativeEndian.PutUint16(b, uint16(unix.SizeofNlAttr+len(value)))
	binary.NativeEndian.PutUint16(b[2:], kind)
	copy(b[unix.SizeofNlAttr:], value)
	return b
}

func number(n int) []byte  { return binary.NativeEndian.AppendUint32(nil, uint32(n)) }
func text(s string) []byte { return append([]byte(s), 0) }

// header returns the fixed part of a message. Those about interfaces, addresses, neighbours and queues all have the
// index of the interface at the same offset.
func header(size int, family byte, index int) []byte {
	b := make([]byte, size)
	b[0] = family
	copy(b[4:], number(index))
	return b
}

func indexOf(message []byte) int { return int(binary.NativeEndian.Uint32(message[4:])) }
