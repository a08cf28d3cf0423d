package tcp

import (
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
)

// Hold drops all packets that arrive on an interface, until it is released or this process exits.
//
// The kernel's timers keep sending the queued data of a frozen container. If CRIU reads the receiving end of a local
// connection first, neither end of the checkpoint has the data that moves until it reads the sending end.
//
// A hold is an XDP program, because a firewall rule would become part of the checkpoint and would outlive a crash.
type Hold struct{ link link.Link }

const loopbackIndex = 1

// HoldInterface holds the interface with an index in the current network namespace.
func HoldInterface(index int) (*Hold, error) {
	const drop = 1 // XDP_DROP
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: "vzcluster_hold", Type: ebpf.XDP, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, drop), asm.Return()},
	})
	if err != nil {
		return nil, fmt.Errorf("failed to load the program that holds local traffic: %w", err)
	}
	defer program.Close()
	attached, err := link.AttachXDP(link.XDPOptions{
		Program: program, Interface: index, Flags: link.XDPGenericMode,
	})
	if err != nil {
		return nil, fmt.Errorf("failed to hold the traffic of interface %d: %w", index, err)
	}
	return &Hold{attached}, nil
}

// Release lets packets pass again. H may be nil.
func (h *Hold) Release() {
	if h != nil {
		_ = h.link.Close()
	}
}
