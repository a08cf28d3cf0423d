package network

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Libraries turn the kernel's messages into values and lose what they do not know. What a container has set itself is said back as
// it was heard, by these.

// dump asks the kernel for all of a kind, in the network namespace that it runs in.
func dump(protocol, kind int, question []byte, each func(message []byte) error) error {
	ask := nl.NewNetlinkRequest(kind, unix.NLM_F_DUMP)
	ask.AddRawData(question)
	var failed error
	size := 0
	err := ask.ExecuteIter(protocol, 0, func(message []byte) bool {
		if size += len(message); size > maxRuleset {
			failed = errTooMuch
		} else {
			failed = each(message)
		}
		return failed == nil
	})
	return errors.Join(err, failed)
}

var errTooMuch = fmt.Errorf("what the container has set in its network takes more than %d MiB, and cannot be taken along; make it smaller", maxRuleset>>20)

// unknown says that the kernel was built without what it was asked about.
func unknown(err error) bool {
	return errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT)
}

// tell has the kernel do something.
func tell(protocol, kind, flags int, message []byte) error {
	ask := nl.NewNetlinkRequest(kind, flags|unix.NLM_F_ACK)
	ask.AddRawData(message)
	_, err := ask.Execute(protocol, 0)
	return err
}

// attributes are those of a message.
type attributes []netlink.Attribute

// parse returns what follows a head of so many bytes.
func parse(message []byte, head int) (attributes, error) {
	if len(message) < head {
		return nil, errors.New("a message about the network is too short")
	}
	return netlink.UnmarshalAttributes(message[head:])
}

// get returns the content of one, nil if there is none.
func (all attributes) get(kind uint16) []byte {
	for _, a := range all {
		if a.Type&typeMask == kind {
			return a.Data
		}
	}
	return nil
}

// such returns those of some kinds as they are sent.
func (all attributes) such(wanted func(kind uint16) bool) (b []byte) {
	for _, a := range all {
		if wanted(a.Type & typeMask) {
			b = append(b, attr(a.Type, a.Data)...)
		}
	}
	return b
}

func oneOf(kinds ...uint16) func(uint16) bool {
	return func(k uint16) bool { return slices.Contains(kinds, k) }
}

func noneOf(kinds ...uint16) func(uint16) bool {
	return func(k uint16) bool { return !slices.Contains(kinds, k) }
}

// maxAttribute is well below the length that an attribute can say of itself, in bytes.
const maxAttribute = 32 << 10

func attr(kind uint16, data []byte) []byte { return nl.NewRtAttr(int(kind), data).Serialize() }

func attribute(b []byte, kind uint16) []byte {
	all, _ := parse(b, 0)
	return all.get(kind)
}

// native is the number that b begins with, 0 if there is none.
func native(b []byte) uint32 {
	if len(b) < 4 {
		return 0
	}
	return binary.NativeEndian.Uint32(b)
}

func text(b []byte) string { return unix.ByteSliceToString(b) }
