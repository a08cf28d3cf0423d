package network

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// A container's own firewall is moved as the messages in which the kernel describes it, said back in an order in which each finds
// what it speaks of. So nothing need be known of what its rules do, and no program of firewalls be here.

// object is one kind of what nftables has. Of its attributes those are kept that may be given to a new one.
type object struct {
	get, add uint16 // messages
	keep     []uint16
}

// Attributes and messages, as linux/netfilter/nf_tables.h numbers them.
var (
	tables = object{unix.NFT_MSG_GETTABLE, unix.NFT_MSG_NEWTABLE, []uint16{unix.NFTA_TABLE_NAME, unix.NFTA_TABLE_FLAGS, tableUserdata}}
	chains = object{unix.NFT_MSG_GETCHAIN, unix.NFT_MSG_NEWCHAIN, []uint16{
		unix.NFTA_CHAIN_TABLE, unix.NFTA_CHAIN_NAME, unix.NFTA_CHAIN_HOOK, unix.NFTA_CHAIN_POLICY, unix.NFTA_CHAIN_TYPE, chainUserdata,
	}}
	sets = object{unix.NFT_MSG_GETSET, unix.NFT_MSG_NEWSET, []uint16{
		unix.NFTA_SET_TABLE, unix.NFTA_SET_NAME, unix.NFTA_SET_FLAGS, unix.NFTA_SET_KEY_TYPE, unix.NFTA_SET_KEY_LEN, unix.NFTA_SET_DATA_TYPE,
		unix.NFTA_SET_DATA_LEN, unix.NFTA_SET_POLICY, unix.NFTA_SET_DESC, unix.NFTA_SET_TIMEOUT, unix.NFTA_SET_GC_INTERVAL,
		unix.NFTA_SET_USERDATA, unix.NFTA_SET_OBJ_TYPE, setExpression, setExpressions,
	}}
	elements = object{unix.NFT_MSG_GETSETELEM, unix.NFT_MSG_NEWSETELEM, []uint16{
		unix.NFTA_SET_ELEM_LIST_TABLE, unix.NFTA_SET_ELEM_LIST_SET, unix.NFTA_SET_ELEM_LIST_ELEMENTS,
	}}
	objects    = object{unix.NFT_MSG_GETOBJ, unix.NFT_MSG_NEWOBJ, []uint16{unix.NFTA_OBJ_TABLE, unix.NFTA_OBJ_NAME, unix.NFTA_OBJ_TYPE, unix.NFTA_OBJ_DATA, objectUserdata}}
	flowtables = object{unix.NFT_MSG_GETFLOWTABLE, unix.NFT_MSG_NEWFLOWTABLE, []uint16{
		nftables.NFTA_FLOWTABLE_TABLE, nftables.NFTA_FLOWTABLE_NAME, nftables.NFTA_FLOWTABLE_HOOK, nftables.NFTA_FLOWTABLE_FLAGS,
	}}
	rules = object{unix.NFT_MSG_GETRULE, unix.NFT_MSG_NEWRULE, []uint16{
		unix.NFTA_RULE_TABLE, unix.NFTA_RULE_CHAIN, unix.NFTA_RULE_EXPRESSIONS, unix.NFTA_RULE_USERDATA,
	}}
)

// Those of them that the library has no names for.
const tableUserdata, chainUserdata, setExpression, setExpressions, objectUserdata = 6, 12, 17, 18, 8

const (
	genLen   = 4 // of a message's head: family, version, and two bytes that only a batch uses
	typeMask = 0x3fff
	subsys   = unix.NFNL_SUBSYS_NFTABLES
)

// statement is a message that makes something.
type statement struct {
	Type   uint16
	Body   []byte
	Handle uint64 `json:",omitempty"` // that the kernel had given it

	first bool // a rule that goes to the beginning of its chain
}

// maxRuleset is how many bytes of a firewall are taken along: hundreds of thousands of addresses.
const maxRuleset = 32 << 20

// reading is a firewall that is being read.
type reading struct {
	size int // in bytes, so far
}

// readRuleset describes the firewall of the network namespace that it runs in.
func readRuleset() (all []statement, err error) {
	var r reading
	for _, kind := range []object{tables, chains, sets, objects, flowtables} {
		found, err := r.list(kind, []byte{unix.AF_UNSPEC, 0, 0, 0})
		if err != nil {
			return nil, err
		}
		if kind.add == tables.add && len(found) == 0 {
			return nil, nil
		}
		all = append(all, found...)
	}
	for _, s := range slices.Clone(all) {
		if s.Type != sets.add {
			continue
		}
		name, err := pick(s.Body, unix.NFTA_SET_TABLE, unix.NFTA_SET_NAME) // as a question for elements has them
		if err != nil {
			return nil, err
		}
		found, err := r.list(elements, name)
		if err != nil {
			return nil, err
		}
		all = append(all, found...)
	}
	found, err := r.list(rules, []byte{unix.AF_UNSPEC, 0, 0, 0})
	return append(all, found...), err
}

// list asks for all objects of a kind.
func (r *reading) list(kind object, question []byte) (found []statement, err error) {
	err = dump(unix.NETLINK_NETFILTER, subsys<<8|int(kind.get), question, func(message []byte) error {
		if r.size += len(message); r.size > maxRuleset {
			return errTooMuch
		}
		body, err := pick(message, kind.keep...)
		found = append(found, statement{Type: kind.add, Body: body, Handle: handleOf(kind.add, message)})
		return err
	})
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.EOPNOTSUPP) {
		return nil, nil // a kernel without
	}
	return found, err
}

// pick leaves the head of a message and these of its attributes.
func pick(body []byte, keep ...uint16) ([]byte, error) {
	if len(body) < genLen {
		return nil, errors.New("a message of nftables is too short")
	}
	attrs, err := netlink.UnmarshalAttributes(body[genLen:])
	if err != nil {
		return nil, err
	}
	return with(body, slices.DeleteFunc(attrs, func(a netlink.Attribute) bool { return !slices.Contains(keep, a.Type&typeMask) }))
}

func with(body []byte, attrs []netlink.Attribute) ([]byte, error) {
	b, err := netlink.MarshalAttributes(attrs)
	return append([]byte{body[0], 0, 0, 0}, b...), err
}

// table says which table a statement is about.
func (s statement) table() string {
	if len(s.Body) < genLen {
		return ""
	}
	return strings.TrimRight(string(attribute(s.Body[genLen:], unix.NFTA_TABLE_NAME)), "\x00") // all kinds have it there
}

// byTable divides a firewall: what is wrong with one table does no harm to the others.
func byTable(all []statement) (tables [][]statement) {
	at := map[string]int{}
	for _, s := range all {
		key := s.table()
		if len(s.Body) > 0 {
			key = fmt.Sprint(s.Body[0], key) // the family
		}
		i, known := at[key]
		if !known {
			i, at[key] = len(tables), len(tables)
			tables = append(tables, nil)
		}
		tables[i] = append(tables[i], s)
	}
	return tables
}

// writeRuleset makes a table, or more, in the network namespace of process pid, in which it runs and which has none of them: all or nothing.
func writeRuleset(all []statement, pid int) error {
	if len(all) == 0 {
		return nil
	}
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return err
	}
	defer c.Close()
	edge := func(kind netlink.HeaderType) netlink.Message {
		return netlink.Message{Header: netlink.Header{Type: kind, Flags: netlink.Request}, Data: []byte{unix.AF_UNSPEC, 0, 0, subsys}}
	}
	batch, size := []netlink.Message{edge(unix.NFNL_MSG_BATCH_BEGIN)}, 0
	for i, s := range all {
		body, err := s.complete(i)
		if err != nil {
			return err
		}
		m := netlink.Message{Header: netlink.Header{Type: subsys<<8 | netlink.HeaderType(s.Type), Flags: netlink.Request | netlink.Create | netlink.Append}, Data: body}
		if s.first {
			m.Header.Flags &^= netlink.Append
		}
		if i == len(all)-1 {
			m.Header.Flags |= netlink.Acknowledge
		}
		batch, size = append(batch, m), size+len(body)
	}
	if err := c.SetWriteBuffer(1<<20 + 2*size); err != nil { // a batch is one message to the kernel
		return err
	}
	if batch = append(batch, edge(unix.NFNL_MSG_BATCH_END)); slices.ContainsFunc(all, statement.asksForOwner) {
		err = sendFromInside(c, batch, pid)
	} else {
		_, err = c.SendMessages(batch)
	}
	if err != nil {
		return err
	}
	_, err = c.Receive() // the first error, or that the last one is done
	return err
}

// asksForOwner says whether it is a rule with the match of iptables of that name.
func (s statement) asksForOwner() bool {
	return s.Type == rules.add && bytes.Contains(s.Body, attr(unix.NFTA_MATCH_NAME, []byte("owner\x00")))
}

// sendFromInside has a batch sent from the user namespace of a process: only from there does the kernel take rules that name users. A
// program with threads cannot enter one.
func sendFromInside(c *netlink.Conn, batch []netlink.Message, pid int) error {
	var all []byte
	for _, m := range batch {
		m.Header.Length = uint32(unix.SizeofNlMsghdr + len(m.Data))
		b, err := m.MarshalBinary()
		if err != nil {
			return err
		}
		all = append(all, b...)
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var fd int
	if failed := raw.Control(func(own uintptr) { fd, err = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) }); failed != nil || err != nil {
		return errors.Join(failed, err)
	}
	socket := os.NewFile(uintptr(fd), "nftables")
	defer socket.Close()
	var said bytes.Buffer
	dd := exec.Command("nsenter", "--user", "--target", strconv.Itoa(pid), "dd", "iflag=fullblock", "status=none", "bs="+strconv.Itoa(len(all)))
	dd.Stdin, dd.Stdout, dd.Stderr = bytes.NewReader(all), socket, &said
	if err := dd.Run(); err != nil {
		return fmt.Errorf("nsenter: %w: %s", err, bytes.TrimSpace(said.Bytes()))
	}
	return nil
}

// complete adds what the kernel wants to be told and does not tell.
func (s statement) complete(i int) ([]byte, error) {
	if len(s.Body) < genLen {
		return nil, errors.New("a message of nftables is too short")
	}
	attrs, err := netlink.UnmarshalAttributes(s.Body[genLen:])
	if err != nil {
		return nil, err
	}
	switch s.Type {
	case tables.add: // switched off or not; whose it is belongs to a process
		for _, a := range attrs {
			if a.Type&typeMask == unix.NFTA_TABLE_FLAGS && len(a.Data) == 4 {
				binary.BigEndian.PutUint32(a.Data, binary.BigEndian.Uint32(a.Data)&unix.NFT_TABLE_F_DORMANT)
			}
		}
	case sets.add:
		attrs = append(attrs, netlink.Attribute{Type: unix.NFTA_SET_ID, Data: binary.BigEndian.AppendUint32(nil, uint32(i+1))})
	case rules.add:
		for i, a := range attrs {
			if a.Type&typeMask != unix.NFTA_RULE_EXPRESSIONS {
				continue
			}
			attrs[i] = netlink.Attribute{Type: a.Type}
			if attrs[i].Data, err = timeless(a.Data); err != nil {
				return nil, err
			}
			compat, err := compatibility(a.Data)
			if err != nil {
				return nil, err
			}
			attrs = append(attrs, compat...)
		}
	}
	return with(s.Body, attrs)
}

// timeless takes the time of 0 from expressions that add to a set: the kernel says so where the set has none, and refuses to be told.
func timeless(expressions []byte) ([]byte, error) {
	none := func(a netlink.Attribute) bool {
		return a.Type&typeMask == unix.NFTA_DYNSET_TIMEOUT && !slices.ContainsFunc(a.Data, func(b byte) bool { return b != 0 })
	}
	return each(expressions, func(expression []byte) ([]byte, error) {
		if string(attribute(expression, unix.NFTA_EXPR_NAME)) != "dynset\x00" {
			return expression, nil
		}
		return each(expression, func(data []byte) ([]byte, error) {
			attrs, err := netlink.UnmarshalAttributes(data)
			if err != nil {
				return nil, err
			}
			return netlink.MarshalAttributes(slices.DeleteFunc(attrs, none))
		}, unix.NFTA_EXPR_DATA)
	})
}

// each changes the attributes in b, or those of some types.
func each(b []byte, change func([]byte) ([]byte, error), types ...uint16) ([]byte, error) {
	attrs, err := netlink.UnmarshalAttributes(b)
	for i, a := range attrs {
		if err == nil && (len(types) == 0 || slices.Contains(types, a.Type&typeMask)) {
			attrs[i] = netlink.Attribute{Type: a.Type}
			attrs[i].Data, err = change(a.Data)
		}
	}
	if err != nil {
		return nil, err
	}
	return netlink.MarshalAttributes(attrs)
}

// compatibility is what extensions of iptables in a rule want to know: the protocol that it is about.
func compatibility(expressions []byte) ([]netlink.Attribute, error) {
	list, err := netlink.UnmarshalAttributes(expressions)
	if err != nil {
		return nil, err
	}
	protocol, extended, asked := uint32(0), false, false
	for _, e := range list {
		parts, err := netlink.UnmarshalAttributes(e.Data)
		if err != nil {
			return nil, err
		}
		name, data := "", []byte(nil)
		for _, p := range parts {
			switch p.Type & typeMask {
			case unix.NFTA_EXPR_NAME:
				name = strings.TrimRight(string(p.Data), "\x00")
			case unix.NFTA_EXPR_DATA:
				data = p.Data
			}
		}
		switch name {
		case "match", "target":
			extended = true
		case "cmp":
			if value := compared(data); asked && len(value) == 1 {
				protocol = uint32(value[0])
			}
		}
		asked = name == "meta" && number(data, unix.NFTA_META_KEY) == unix.NFT_META_L4PROTO ||
			name == "payload" && number(data, unix.NFTA_PAYLOAD_BASE) == unix.NFT_PAYLOAD_NETWORK_HEADER && number(data, unix.NFTA_PAYLOAD_OFFSET) == 9 && number(data, unix.NFTA_PAYLOAD_LEN) == 1
	}
	if !extended {
		return nil, nil
	}
	b, err := netlink.MarshalAttributes([]netlink.Attribute{
		{Type: unix.NFTA_RULE_COMPAT_PROTO, Data: binary.BigEndian.AppendUint32(nil, protocol)},
		{Type: unix.NFTA_RULE_COMPAT_FLAGS, Data: make([]byte, 4)},
	})
	return []netlink.Attribute{{Type: unix.NFTA_RULE_COMPAT | netlink.Nested, Data: b}}, err
}

// compared is the value that a comparison wants to be equal.
func compared(data []byte) []byte {
	if number(data, unix.NFTA_CMP_OP) != unix.NFT_CMP_EQ {
		return nil
	}
	return attribute(attribute(data, unix.NFTA_CMP_DATA), unix.NFTA_DATA_VALUE)
}

func number(b []byte, kind uint16) uint32 {
	if v := attribute(b, kind); len(v) == 4 {
		return binary.BigEndian.Uint32(v)
	}
	return 0
}
