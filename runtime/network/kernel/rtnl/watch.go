package rtnl

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"path/filepath"
	"slices"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

// Event says where something has changed.
type Event struct {
	Link string // empty: no single interface
	Lost bool   // events were lost, so anything may have changed
}

// Watch calls notify for changes of interfaces, addresses, routes, rules, static neighbours, forwarding, queues and
// filters, until ctx ends. Its first event is Lost. Proxy neighbours and most sysctls have no events.
func Watch(ctx context.Context, notify func(Event)) error {
	conn, err := subscribe()
	if err != nil {
		return fmt.Errorf("cannot listen for changes of the network: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) })()

	for ctx.Err() == nil {
		names, err := linkNames()
		if err != nil {
			return err
		}
		notify(Event{Lost: true})
		for err == nil {
			var messages []netlink.Message
			messages, err = conn.Receive()
			for _, m := range messages {
				names.translate(m, notify)
			}
		}
		if ctx.Err() == nil && !errors.Is(err, unix.ENOBUFS) {
			return fmt.Errorf("cannot read the changes of the network: %w", err)
		}
	}
	return nil
}

func subscribe() (*netlink.Conn, error) {
	var config netlink.Config
	for _, group := range []int{
		unix.RTNLGRP_LINK, unix.RTNLGRP_NEIGH, unix.RTNLGRP_TC,
		unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_RULE, unix.RTNLGRP_IPV4_NETCONF,
		unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV6_RULE, unix.RTNLGRP_IPV6_NETCONF,
	} {
		config.Groups |= 1 << (group - 1)
	}
	program, err := bpf.Assemble(withoutLearned())
	if err != nil {
		return nil, err
	}
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, &config)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(conn.SetBPF(program), conn.SetReadBuffer(1<<20)); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// withoutLearned keeps the events about learned neighbours and forwarding entries in the kernel. Traffic causes them
// all the time.
func withoutLearned() []bpf.Instruction {
	const kind, sender, state = 4, 12, unix.SizeofNlMsghdr + neighbourState // offsets
	loaded := func(n uint16) uint32 {
		return uint32(binary.BigEndian.Uint16(binary.NativeEndian.AppendUint16(nil, n)))
	}
	return []bpf.Instruction{
		bpf.LoadAbsolute{Off: kind, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: loaded(unix.RTM_NEWNEIGH), SkipTrue: 1},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: loaded(unix.RTM_DELNEIGH), SkipFalse: 5},
		bpf.LoadAbsolute{Off: sender, Size: 4}, // a program has changed it
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: 0, SkipTrue: 3},
		bpf.LoadAbsolute{Off: state, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpBitsSet, Val: loaded(unix.NUD_PERMANENT | unix.NUD_NOARP), SkipTrue: 1},
		bpf.RetConstant{Val: 0},
		bpf.RetConstant{Val: math.MaxUint32},
	}
}

// names holds the name of each interface by its index.
type names map[int]string

func linkNames() (names, error) {
	links, err := net.Interfaces()
	all := names{}
	for _, l := range links {
		all[l.Index] = l.Name
	}
	return all, err
}

func (n names) translate(m netlink.Message, notify func(Event)) {
	index := 0
	switch m.Header.Type {
	case unix.RTM_NEWLINK, unix.RTM_DELLINK:
		n.follow(m, notify)
		return
	case unix.RTM_NEWRULE, unix.RTM_DELRULE:
	case unix.RTM_NEWROUTE, unix.RTM_DELROUTE:
		if m.Header.Flags&netlink.Replace == 0 { // the interface of a replaced route is not known
			a := parseAttributes(m.Data[unix.SizeofRtMsg:])
			index = a.number(unix.RTA_OIF)
		}
	case unix.RTM_NEWNETCONF, unix.RTM_DELNETCONF:
		const headerSize, ifindex = 4, 1 // NETCONFA_IFINDEX is negative for "all" and "default"
		a := parseAttributes(m.Data[headerSize:])
		index = max(0, int(int32(a.number(ifindex))))
	default:
		if len(m.Data) >= unix.SizeofIfAddrmsg {
			index = indexOf(m.Data)
		}
	}
	if name, known := n[index]; known || index == 0 { // a new interface is announced after its settings
		notify(Event{Link: name})
	}
}

// follow reports a renamed interface under both names.
func (n names) follow(m netlink.Message, notify func(Event)) {
	index := indexOf(m.Data)
	a := parseAttributes(m.Data[unix.SizeofIfInfomsg:])
	name := a.text(unix.IFLA_IFNAME)
	if old, known := n[index]; known && old != name {
		notify(Event{Link: old})
	}
	notify(Event{Link: name})
	n[index] = name
	if leftBridge := m.Data[0] == unix.AF_BRIDGE; m.Header.Type == unix.RTM_DELLINK && !leftBridge {
		delete(n, index)
	}
}

// HasEvents reports whether Watch sees the changes of an entry.
func HasEvents(e object.Entry) bool {
	if sysctl, ok := e.(object.Sysctl); ok {
		return slices.Contains([]string{"ip_forward", "forwarding", "proxy_ndp"}, filepath.Base(sysctl.Path))
	}
	return e.List().Kind != object.Proxies
}
