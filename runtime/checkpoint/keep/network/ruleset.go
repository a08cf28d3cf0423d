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

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// A container's own nftables ruleset is migrated as the raw netlink messages of a dump, replayed in dependency order.
// This needs no knowledge of what the rules do and no firewall tools on the host.

// object describes a kind of nftables object. keep lists the attributes that are valid when creating one.
type object struct {
	get, add uint16 // netlink message types
	keep     []uint16
}

// Message types and attributes from linux/netfilter/nf_tables.h.
var (
	tables = object{
		unix.NFT_MSG_GETTABLE, unix.NFT_MSG_NEWTABLE,
		[]uint16{unix.NFTA_TABLE_NAME, unix.NFTA_TABLE_FLAGS, tableUserdata},
	}
	chains = object{unix.NFT_MSG_GETCHAIN, unix.NFT_MSG_NEWCHAIN, []uint16{
		unix.NFTA_CHAIN_TABLE, unix.NFTA_CHAIN_NAME, unix.NFTA_CHAIN_HOOK, unix.NFTA_CHAIN_POLICY, unix.NFTA_CHAIN_TYPE,
		chainUserdata,
	}}
	sets = object{unix.NFT_MSG_GETSET, unix.NFT_MSG_NEWSET, []uint16{
		unix.NFTA_SET_TABLE, unix.NFTA_SET_NAME, unix.NFTA_SET_FLAGS, unix.NFTA_SET_KEY_TYPE, unix.NFTA_SET_KEY_LEN,
		unix.NFTA_SET_DATA_TYPE,
		unix.NFTA_SET_DATA_LEN, unix.NFTA_SET_POLICY, unix.NFTA_SET_DESC, unix.NFTA_SET_TIMEOUT,
		unix.NFTA_SET_GC_INTERVAL,
		unix.NFTA_SET_USERDATA, unix.NFTA_SET_OBJ_TYPE, setExpression, setExpressions,
	}}
	elements = object{unix.NFT_MSG_GETSETELEM, unix.NFT_MSG_NEWSETELEM, []uint16{
		unix.NFTA_SET_ELEM_LIST_TABLE, unix.NFTA_SET_ELEM_LIST_SET, unix.NFTA_SET_ELEM_LIST_ELEMENTS,
	}}
	objects = object{
		unix.NFT_MSG_GETOBJ, unix.NFT_MSG_NEWOBJ,
		[]uint16{unix.NFTA_OBJ_TABLE, unix.NFTA_OBJ_NAME, unix.NFTA_OBJ_TYPE, unix.NFTA_OBJ_DATA, objectUserdata},
	}
	flowtables = object{unix.NFT_MSG_GETFLOWTABLE, unix.NFT_MSG_NEWFLOWTABLE, []uint16{
		nftables.NFTA_FLOWTABLE_TABLE, nftables.NFTA_FLOWTABLE_NAME, nftables.NFTA_FLOWTABLE_HOOK,
		nftables.NFTA_FLOWTABLE_FLAGS,
	}}
	rules = object{unix.NFT_MSG_GETRULE, unix.NFT_MSG_NEWRULE, []uint16{
		unix.NFTA_RULE_TABLE, unix.NFTA_RULE_CHAIN, unix.NFTA_RULE_EXPRESSIONS, unix.NFTA_RULE_USERDATA,
	}}
)

// Attributes that the libraries do not define.
const tableUserdata, chainUserdata, setExpression, setExpressions, objectUserdata = 6, 12, 17, 18, 8

const (
	genLen   = 4 // size of struct nfgenmsg: family, version, and two bytes that only a batch uses
	typeMask = 0x3fff
	subsys   = unix.NFNL_SUBSYS_NFTABLES
)

// statement is a netlink message that creates an object.
type statement struct {
	Type   uint16
	Body   []byte
	Handle uint64 `json:",omitempty"` // on the source

	first bool // a rule to insert at the start of its chain
}

// readRuleset reads the nftables ruleset of the current network namespace.
func readRuleset(bound *budget.Budget) (all []statement, err error) {
	for _, kind := range []object{tables, chains, sets, objects, flowtables} {
		found, err := kind.list(bound, []byte{unix.AF_UNSPEC, 0, 0, 0})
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
		// A request for elements uses the same attribute numbers.
		name, err := keepAttributes(s.Body, unix.NFTA_SET_TABLE, unix.NFTA_SET_NAME)
		if err != nil {
			return nil, err
		}
		found, err := elements.list(bound, name)
		if err != nil {
			return nil, err
		}
		all = append(all, found...)
	}
	found, err := rules.list(bound, []byte{unix.AF_UNSPEC, 0, 0, 0})
	return append(all, found...), err
}

// list dumps all objects of a kind.
func (kind object) list(bound *budget.Budget, request []byte) (found []statement, err error) {
	err = Dump(unix.NETLINK_NETFILTER, subsys<<8|int(kind.get), request, func(message []byte) error {
		if err := bound.Spend("the nftables rules and sets", len(message)+2*perMessage); err != nil {
			return err
		}
		body, err := keepAttributes(message, kind.keep...)
		found = append(found, statement{Type: kind.add, Body: body, Handle: handleOf(kind.add, message)})
		return err
	})
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.EOPNOTSUPP) {
		return nil, nil // the kernel has no nftables
	}
	return found, err
}

// keepAttributes returns the header of a message with only the given attributes.
func keepAttributes(body []byte, keep ...uint16) ([]byte, error) {
	if len(body) < genLen {
		return nil, errors.New("nftables message is too short")
	}
	attrs, err := netlink.UnmarshalAttributes(body[genLen:])
	if err != nil {
		return nil, err
	}
	return withAttributes(body,
		slices.DeleteFunc(attrs, func(a netlink.Attribute) bool { return !slices.Contains(keep, a.Type&typeMask) }))
}

func withAttributes(body []byte, attrs []netlink.Attribute) ([]byte, error) {
	b, err := netlink.MarshalAttributes(attrs)
	return append([]byte{body[0], 0, 0, 0}, b...), err
}

// table returns the name of the statement's table.
func (s statement) table() string {
	if len(s.Body) < genLen {
		return ""
	}
	// The attribute has this number in all kinds.
	return strings.TrimRight(string(attribute(s.Body[genLen:], unix.NFTA_TABLE_NAME)), "\x00")
}

// byTable groups statements by table, so that an error in one table does not affect the others.
func byTable(all []statement) (tables [][]statement) {
	at := map[string]int{}
	for _, s := range all {
		key := s.table()
		if len(s.Body) > 0 {
			key = fmt.Sprint(s.Body[0], key) // the family
		}
		i, known := at[key]
		if !known {
			i = len(tables)
			at[key] = len(tables)
			tables = append(tables, nil)
		}
		tables[i] = append(tables[i], s)
	}
	return tables
}

// writeRuleset creates one or more new tables in a single transaction. It must run in the network namespace of process
// pid.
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
		return netlink.Message{
			Header: netlink.Header{Type: kind, Flags: netlink.Request}, Data: []byte{unix.AF_UNSPEC, 0, 0, subsys},
		}
	}
	batch := []netlink.Message{edge(unix.NFNL_MSG_BATCH_BEGIN)}
	size := 0
	for i, s := range all {
		body, err := s.complete(i)
		if err != nil {
			return err
		}
		m := netlink.Message{
			Header: netlink.Header{
				Type: subsys<<8 | netlink.HeaderType(s.Type), Flags: netlink.Request | netlink.Create | netlink.Append,
			}, Data: body,
		}
		if s.first {
			m.Header.Flags &^= netlink.Append
		}
		if i == len(all)-1 {
			m.Header.Flags |= netlink.Acknowledge
		}
		batch = append(batch, m)
		size = size + len(body)
	}
	if err := c.SetWriteBuffer(1<<20 + 2*size); err != nil { // a batch is one message to the kernel
		return err
	}
	batch = append(batch, edge(unix.NFNL_MSG_BATCH_END))
	if slices.ContainsFunc(all, statement.usesOwnerMatch) {
		err = sendFromInside(c, batch, pid)
	} else {
		_, err = c.SendMessages(batch)
	}
	if err != nil {
		return err
	}
	_, err = c.Receive() // the first error, or the acknowledgement of the last message
	return err
}

// usesOwnerMatch reports whether s is a rule with the iptables "owner" match.
func (s statement) usesOwnerMatch() bool {
	return s.Type == rules.add && bytes.Contains(s.Body, attr(unix.NFTA_MATCH_NAME, []byte("owner\x00")))
}

// loadsCgroup reports whether s is a rule with `socket cgroupv2`. Such rules and their sets contain the IDs of cgroups,
// which change in a restore.
func (s statement) loadsCgroup() bool {
	const socketKey, cgroupV2 = 1, 3 // NFTA_SOCKET_KEY, NFT_SOCKET_CGROUPV2
	if len(s.Body) < genLen {
		return false
	}
	list, _ := netlink.UnmarshalAttributes(attribute(s.Body[genLen:], unix.NFTA_RULE_EXPRESSIONS)) // from the kernel
	return slices.ContainsFunc(list, func(e netlink.Attribute) bool {
		isSocket := text(attribute(e.Data, unix.NFTA_EXPR_NAME)) == "socket"
		return isSocket && number(attribute(e.Data, unix.NFTA_EXPR_DATA), socketKey) == cgroupV2
	})
}

// sendFromInside sends a batch from the user namespace of a process, because the kernel accepts rules with user IDs
// only from there. It uses nsenter, because a multithreaded program cannot enter a user namespace.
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
	if failed := raw.Control(func(own uintptr) {
		fd, err = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0)
	}); failed != nil || err != nil {
		return errors.Join(failed, err)
	}
	socket := os.NewFile(uintptr(fd), "netlink")
	defer socket.Close()
	var stderr bytes.Buffer
	dd := exec.Command("nsenter", "--user", "--target", strconv.Itoa(pid), "dd", "iflag=fullblock", "status=none",
		"bs="+strconv.Itoa(len(all)))
	dd.Stdin = bytes.NewReader(all)
	dd.Stdout = socket
	dd.Stderr = &stderr
	if err := dd.Run(); err != nil {
		return fmt.Errorf("nsenter: %w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	return nil
}

// complete adds the attributes that the kernel requires but omits from dumps.
func (s statement) complete(i int) ([]byte, error) {
	if len(s.Body) < genLen {
		return nil, errors.New("nftables message is too short")
	}
	attrs, err := netlink.UnmarshalAttributes(s.Body[genLen:])
	if err != nil {
		return nil, err
	}
	switch s.Type {
	case tables.add: // package netfilter gives a persistent table back to its owner
		const persistent = 4 // NFT_TABLE_F_PERSIST
		for _, a := range attrs {
			if a.Type&typeMask == unix.NFTA_TABLE_FLAGS && len(a.Data) == 4 {
				flags := binary.BigEndian.Uint32(a.Data) & (unix.NFT_TABLE_F_DORMANT | persistent)
				binary.BigEndian.PutUint32(a.Data, flags)
			}
		}
	case sets.add:
		attrs = append(attrs, netlink.Attribute{
			Type: unix.NFTA_SET_ID, Data: binary.BigEndian.AppendUint32(nil, uint32(i+1)),
		})
	case rules.add:
		for i, a := range attrs {
			if a.Type&typeMask != unix.NFTA_RULE_EXPRESSIONS {
				continue
			}
			attrs[i] = netlink.Attribute{Type: a.Type}
			if attrs[i].Data, err = dropZeroTimeouts(a.Data); err != nil {
				return nil, err
			}
			compat, err := compatibility(a.Data)
			if err != nil {
				return nil, err
			}
			attrs = append(attrs, compat...)
		}
	}
	return withAttributes(s.Body, attrs)
}

// dropZeroTimeouts removes zero timeouts from dynset expressions. The kernel reports them for sets without a timeout
// but rejects them.
func dropZeroTimeouts(expressions []byte) ([]byte, error) {
	none := func(a netlink.Attribute) bool {
		return a.Type&typeMask == unix.NFTA_DYNSET_TIMEOUT &&
			!slices.ContainsFunc(a.Data, func(b byte) bool { return b != 0 })
	}
	return mapAttributes(expressions, func(expression []byte) ([]byte, error) {
		if string(attribute(expression, unix.NFTA_EXPR_NAME)) != "dynset\x00" {
			return expression, nil
		}
		return mapAttributes(expression, func(data []byte) ([]byte, error) {
			attrs, err := netlink.UnmarshalAttributes(data)
			if err != nil {
				return nil, err
			}
			return netlink.MarshalAttributes(slices.DeleteFunc(attrs, none))
		}, unix.NFTA_EXPR_DATA)
	})
}

// mapAttributes applies change to the attributes in b, or only to those of the given types.
func mapAttributes(b []byte, change func([]byte) ([]byte, error), types ...uint16) ([]byte, error) {
	attrs, err := netlink.UnmarshalAttributes(b)
	for i, a := range attrs {
		selected := len(types) == 0 || slices.Contains(types, a.Type&typeMask)
		if err == nil && selected {
			attrs[i] = netlink.Attribute{Type: a.Type}
			attrs[i].Data, err = change(a.Data)
		}
	}
	if err != nil {
		return nil, err
	}
	return netlink.MarshalAttributes(attrs)
}

// compatibility returns NFTA_RULE_COMPAT for a rule with iptables extensions, which need to know the rule's protocol.
func compatibility(expressions []byte) ([]netlink.Attribute, error) {
	list, err := netlink.UnmarshalAttributes(expressions)
	if err != nil {
		return nil, err
	}
	protocol := uint32(0)
	extended := false
	asked := false
	for _, e := range list {
		parts, err := parse(e.Data, 0)
		if err != nil {
			return nil, err
		}
		name := text(parts.get(unix.NFTA_EXPR_NAME))
		data := parts.get(unix.NFTA_EXPR_DATA)
		switch name {
		case "match", "target":
			extended = true
		case "cmp":
			if value := compared(data); asked && len(value) == 1 {
				protocol = uint32(value[0])
			}
		}
		asked = loadsProtocol(name, data)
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

// compared returns the value of an equality comparison, or nil for other operators.
func compared(data []byte) []byte {
	if number(data, unix.NFTA_CMP_OP) != unix.NFT_CMP_EQ {
		return nil
	}
	return attribute(attribute(data, unix.NFTA_CMP_DATA), unix.NFTA_DATA_VALUE)
}

// loadsProtocol reports whether an expression is `meta l4proto` or `ip protocol`.
func loadsProtocol(name string, data []byte) bool {
	switch name {
	case "meta":
		return number(data, unix.NFTA_META_KEY) == unix.NFT_META_L4PROTO
	case "payload":
		return number(data, unix.NFTA_PAYLOAD_BASE) == unix.NFT_PAYLOAD_NETWORK_HEADER &&
			number(data, unix.NFTA_PAYLOAD_OFFSET) == 9 && number(data, unix.NFTA_PAYLOAD_LEN) == 1
	}
	return false
}
