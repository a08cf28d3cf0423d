package network

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// Netlink libraries decode messages into structs and drop unknown attributes. These helpers keep raw messages, so that
// a container's own settings can be replayed unchanged.

// Dump sends a netlink dump request in the current network namespace and calls each for every reply.
func Dump(protocol, kind int, request []byte, each func(message []byte) error) error {
	const maxDump = 256 << 20 // bytes; it limits the time, and each must limit what it keeps
	socket, err := nl.Subscribe(protocol)
	if err != nil {
		return err
	}
	defer socket.Close()
	req := nl.NewNetlinkRequest(kind, unix.NLM_F_DUMP)
	req.Sockets = map[int]*nl.SocketHandle{protocol: {Socket: socket}}
	req.AddRawData(request)
	var failed error
	size := 0
	err = req.ExecuteIter(protocol, 0, func(message []byte) bool {
		if size += len(message); size > maxDump {
			failed = budget.Exceeded("the entries of a network table", maxDump)
		} else {
			failed = each(message)
		}
		if failed != nil {
			socket.Close() // the library would read the rest, and the kernel's time for a set is quadratic
		}
		return failed == nil
	})
	return cmp.Or(failed, err)
}

// maxKept limits each of a container's layout, firewall and sysctls, in bytes. Saving or restoring one needs about five
// times as much memory.
const maxKept = 6 << 20

// perMessage is the memory that a kept message needs besides its bytes.
const perMessage = 64

func newBudget() *budget.Budget { return budget.Of(maxKept, 0) }

// unsupported reports whether err means that the kernel lacks the requested feature.
func unsupported(err error) bool {
	causes := []error{unix.EOPNOTSUPP, unix.EPROTONOSUPPORT, unix.EINVAL, unix.ENOENT}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// execute sends a netlink request and waits for the acknowledgement.
func execute(protocol, kind, flags int, message []byte) error {
	req := nl.NewNetlinkRequest(kind, flags|unix.NLM_F_ACK)
	req.AddRawData(message)
	_, err := req.Execute(protocol, 0)
	return err
}

// attributes are the attributes of a netlink message.
type attributes []netlink.Attribute

// parse returns the attributes that follow a header of head bytes.
func parse(message []byte, head int) (attributes, error) {
	if len(message) < head {
		return nil, errors.New("netlink message is too short")
	}
	return netlink.UnmarshalAttributes(message[head:])
}

// get returns the data of an attribute, or nil if it is missing.
func (all attributes) get(kind uint16) []byte {
	for _, a := range all {
		if a.Type&typeMask == kind {
			return a.Data
		}
	}
	return nil
}

// encode serializes the attributes whose kind is selected.
func (all attributes) encode(wanted func(kind uint16) bool) (b []byte) {
	for _, a := range all {
		if wanted(a.Type & typeMask) {
			b = append(b, attr(a.Type, a.Data)...)
		}
	}
	return b
}

// remove deletes the attributes of some kinds.
func (all *attributes) remove(kinds ...uint16) {
	*all = slices.DeleteFunc(*all, func(a netlink.Attribute) bool { return slices.Contains(kinds, a.Type&typeMask) })
}

// differingFrom returns the attributes that others lacks, or has with another value.
func (all attributes) differingFrom(others attributes) attributes {
	return slices.DeleteFunc(slices.Clone(all), func(a netlink.Attribute) bool {
		return slices.ContainsFunc(others, func(o netlink.Attribute) bool {
			return a.Type&typeMask == o.Type&typeMask && bytes.Equal(a.Data, o.Data)
		})
	})
}

func oneOf(kinds ...uint16) func(uint16) bool {
	return func(k uint16) bool { return slices.Contains(kinds, k) }
}

func noneOf(kinds ...uint16) func(uint16) bool {
	return func(k uint16) bool { return !slices.Contains(kinds, k) }
}

// maxAttribute is a size in bytes well below the limit of an attribute's length field.
const maxAttribute = 32 << 10

func attr(kind uint16, data []byte) []byte { return nl.NewRtAttr(int(kind), data).Serialize() }

func attribute(b []byte, kind uint16) []byte {
	all, _ := parse(b, 0)
	return all.get(kind)
}

// native decodes a native-endian uint32, or returns 0 if b is too short.
func native(b []byte) uint32 {
	if len(b) < 4 {
		return 0
	}
	return binary.NativeEndian.Uint32(b)
}

func text(b []byte) string { return unix.ByteSliceToString(b) }

// bigEndian decodes a uint32, or returns 0 if b is too short.
func bigEndian(b []byte) uint32 {
	if len(b) < 4 {
		return 0
	}
	return binary.BigEndian.Uint32(b)
}

// number decodes a big-endian attribute, or returns 0.
func number(b []byte, kind uint16) uint32 { return bigEndian(attribute(b, kind)) }
