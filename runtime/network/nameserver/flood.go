package nameserver

import (
	"encoding/binary"
	"math"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// blockPeriod is shorter than the time that the pacer needs for a full quota of queries.
	blockPeriod = 750 * time.Millisecond
	maxBlocked  = 64 // keeps the program below net.core.optmem_max
)

// floodFilter makes the kernel drop the datagrams of clients that exceed their quota. Such a client can send faster
// than the server reads, and would fill the socket that all clients share.
type floodFilter struct {
	conn   *net.UDPConn
	period time.Duration

	mu      sync.Mutex
	blocked []netip.Addr
}

// block drops the datagrams from an address for at most one period.
func (f *floodFilter) block(source netip.Addr) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if len(f.blocked) == maxBlocked || slices.Contains(f.blocked, source) {
		return
	}
	if len(f.blocked) == 0 {
		time.AfterFunc(f.period, f.clear)
	}
	f.blocked = append(f.blocked, source)

	code := dropSources(f.blocked)
	program := unix.SockFprog{Len: uint16(len(code)), Filter: &code[0]}
	if raw, err := f.conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // after a failure, the server drops the datagrams itself
			_ = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &program)
		})
	}
}

// clear admits all clients again.
func (f *floodFilter) clear() {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.blocked = nil
	if raw, err := f.conn.SyscallConn(); err == nil {
		_ = setOption(raw, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0) // fails if there is none
	}
}

// dropSources returns a socket filter in classic BPF. The addresses have the IP version of the socket.
func dropSources(sources []netip.Addr) (code []unix.SockFilter) {
	const (
		ipHeader = 0xfff00000 // SKF_NET_OFF
		load     = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		compare  = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		keep     = unix.BPF_RET | unix.BPF_K // K bytes
	)
	for _, source := range sources {
		offset := uint32(ipHeader + 8)
		if source.Is4() {
			offset = ipHeader + 12
		}

		words := source.BitLen() / 32
		for i := range words {
			word := binary.BigEndian.Uint32(source.AsSlice()[4*i:])
			toNextSource := uint8(2*(words-i) - 1)
			code = append(code,
				unix.SockFilter{Code: load, K: offset + uint32(4*i)},
				unix.SockFilter{Code: compare, K: word, Jf: toNextSource})
		}
		code = append(code, unix.SockFilter{Code: keep, K: 0})
	}
	return append(code, unix.SockFilter{Code: keep, K: math.MaxUint32})
}
