package fence

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"unsafe"

	"github.com/cilium/ebpf"
	bpflink "github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
)

// direction is that of a frame, as seen from the host.
type direction uint32

const ingress, egress direction = netlink.HANDLE_MIN_INGRESS, netlink.HANDLE_MIN_EGRESS

func (d direction) tcx() ebpf.AttachType {
	if d == ingress {
		return ebpf.AttachTCXIngress
	}
	return ebpf.AttachTCXEgress
}

// kind identifies one kind of our filters on an interface.
type kind struct {
	name     string // at most 15 bytes, which the kernel keeps as the name of the program
	handle   uint32
	priority uint16
}

// namePrefix begins the name of each kind. Our programs drop a frame or pass it on, so their order does not matter.
const namePrefix = "vzcluster_"

// overtaken is the problem of a filter that may not see all frames.
const overtaken = "runs after a filter of another program"

// hook is the place of one kind of filter in one direction of an interface. The program is attached there twice: as a
// tc filter, and since Linux 6.6 also with tcx, which runs earlier and which no tc command removes. Both outlive the
// process.
type hook struct {
	kind
	link      netlink.Link
	direction direction
}

// attached is what the kernel has at a hook.
type attached struct {
	tc       ebpf.ProgramID   // of our filter; 0: there is none
	tcBefore []netlink.Filter // of other programs, which run before our filter or have its priority

	hasTCX    bool // the kernel does
	tcx       ebpf.ProgramID
	tcxBefore bool // another program runs before ours, or without it
}

func (h hook) read() (have attached, err error) {
	filters, err := netlink.FilterList(h.link, uint32(h.direction))
	if err != nil {
		return have, fmt.Errorf("failed to read the filters of %s: %w", h.link.Attrs().Name, err)
	}
	for _, f := range filters { // in the order in which they run
		attrs := f.Attrs()
		otherChain := attrs.Chain != nil && *attrs.Chain != 0
		if otherChain || attrs.Priority > h.priority {
			continue
		}
		if !isOurs(f) {
			have.tcBefore = append(have.tcBefore, f)
		} else if attrs.Handle == h.handle && attrs.Priority == h.priority {
			have.tc = ebpf.ProgramID(f.(*netlink.BpfFilter).Id)
			break
		}
	}
	return have, h.readTCX(&have)
}

func isOurs(f netlink.Filter) bool {
	bpf, ok := f.(*netlink.BpfFilter)
	if !ok || !strings.HasPrefix(bpf.Name, namePrefix) {
		return false
	}
	return bpf.DirectAction && bpf.Protocol == unix.ETH_P_ALL
}

func (h hook) readTCX(have *attached) error {
	all, err := bpflink.QueryPrograms(bpflink.QueryOptions{Target: h.link.Attrs().Index, Attach: h.direction.tcx()})
	if errors.Is(err, unix.EINVAL) || errors.Is(err, ebpf.ErrNotSupported) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("failed to read the tcx programs of %s: %w", h.link.Attrs().Name, err)
	}
	have.hasTCX = true
	for _, p := range all.Programs {
		name := h.name
		if p.ID != have.tc {
			name = identify(p.ID).name
		}
		if name == h.name {
			have.tcx = p.ID
			break
		}
		if !strings.HasPrefix(name, namePrefix) {
			have.tcxBefore = true
		}
	}
	return nil
}

// TCXRevisions returns numbers that change with the tcx programs of an interface, or zeros. The kernel sends no event
// for such a change, and this is much cheaper than a comparison.
func TCXRevisions(index int) (revisions [2]uint64) {
	for i, d := range []direction{ingress, egress} {
		if all, err := bpflink.QueryPrograms(bpflink.QueryOptions{Target: index, Attach: d.tcx()}); err == nil {
			revisions[i] = all.Revision
		}
	}
	return revisions
}

// problemOf compares the program that is attached in one of the two ways.
func problemOf(id ebpf.ProgramID, late bool, want *program) string {
	switch {
	case id == 0:
		return drift.Missing
	case !want.is(id):
		return drift.Changed
	case late:
		return overtaken
	}
	return ""
}

func (a attached) tcProblem(want *program) string { return problemOf(a.tc, len(a.tcBefore) > 0, want) }

func (a attached) tcxProblem(want *program) string {
	if !a.hasTCX {
		return ""
	}
	return problemOf(a.tcx, a.tcxBefore, want)
}

// enforces reports whether the program sees every frame before any filter of another program does.
func (a attached) enforces(want *program) bool {
	if a.tcxBefore {
		return false
	}
	if a.tcx != 0 {
		return want.is(a.tcx)
	}
	return a.tcProblem(want) == ""
}

func (h hook) tcFilter(fd int) *netlink.BpfFilter {
	return &netlink.BpfFilter{
		FilterAttrs: netlink.FilterAttrs{
			LinkIndex: h.link.Attrs().Index, Parent: uint32(h.direction), Handle: h.handle, Priority: h.priority,
			Protocol: unix.ETH_P_ALL,
		},
		Fd: fd, Name: h.name, DirectAction: true,
	}
}

// attachTCX makes a program the first one. Unless it replaces one, the kernel blocks all changes of the host's network
// for an RCU grace period, which takes 10 ms or more.
func (h hook) attachTCX(have attached, want *program) error {
	if have.tcx != 0 && !have.tcxBefore {
		return h.replaceTCX(have.tcx, want)
	}
	if err := h.detachTCX(have.tcx); err != nil {
		return err
	}
	return bpflink.RawAttachProgram(bpflink.RawAttachProgramOptions{
		Target: h.link.Attrs().Index, Program: want.loaded, Attach: h.direction.tcx(), Anchor: bpflink.Head(),
	})
}

// replaceTCX is atomic. The package ebpf/link does not pass BPF_F_REPLACE together with the old program's descriptor.
func (h hook) replaceTCX(id ebpf.ProgramID, want *program) error {
	old, err := ebpf.NewProgramFromID(id)
	if err != nil {
		return err
	}
	defer old.Close()
	defer runtime.KeepAlive(want)
	attr := struct{ target, program, hook, flags, old uint32 }{
		uint32(h.link.Attrs().Index), uint32(want.loaded.FD()), uint32(h.direction.tcx()), unix.BPF_F_REPLACE,
		uint32(old.FD()),
	}
	_, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_ATTACH, uintptr(unsafe.Pointer(&attr)), unsafe.Sizeof(attr))
	if errno != 0 {
		return errno
	}
	return nil
}

func (h hook) detachTCX(id ebpf.ProgramID) error {
	if id == 0 {
		return nil
	}
	old, err := ebpf.NewProgramFromID(id)
	if err != nil {
		return err
	}
	defer old.Close()
	return bpflink.RawDetachProgram(bpflink.RawDetachProgramOptions{
		Target: h.link.Attrs().Index, Program: old, Attach: h.direction.tcx(),
	})
}

// detach removes the filters of a kind from an interface. It is idempotent.
func (k kind) detach(link netlink.Link) error {
	for _, d := range []direction{ingress, egress} {
		h := hook{k, link, d}
		have, err := h.read()
		if have.tc != 0 {
			err = errors.Join(err, netlink.FilterDel(h.tcFilter(-1)))
		}
		if err := errors.Join(err, h.detachTCX(have.tcx)); err != nil {
			return ignoreGone(err)
		}
	}
	return nil
}

// findMaps opens the maps of the first filter of a kind that has count of them. It returns nil if there is none.
func (k kind) findMaps(links []netlink.Link, count int) ([]*ebpf.Map, error) {
	for _, link := range links {
		for _, d := range []direction{egress, ingress} {
			have, err := hook{k, link, d}.read()
			if err := ignoreGone(err); err != nil {
				return nil, err
			}
			for _, id := range []ebpf.ProgramID{have.tc, have.tcx} {
				if found := identify(id); found.name == k.name && len(found.maps) == count {
					return openMaps(found.maps)
				}
			}
		}
	}
	return nil, nil
}

// filterQdisc returns the place of the qdisc that holds the filters, which is a clsact or an ingress qdisc.
func filterQdisc(link netlink.Link) netlink.QdiscAttrs {
	return netlink.QdiscAttrs{
		LinkIndex: link.Attrs().Index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT,
	}
}

// ensureClsact keeps an existing clsact with its filters, and fails for an ingress qdisc.
func ensureClsact(link netlink.Link) error {
	return netlink.QdiscReplace(&netlink.Clsact{QdiscAttrs: filterQdisc(link)})
}

func hasIngressQdisc(link netlink.Link) bool {
	all, _ := netlink.QdiscList(link) // after an error, ensureClsact finds it
	return slices.ContainsFunc(all, func(q netlink.Qdisc) bool { return q.Type() == "ingress" })
}

// find returns the named interfaces that exist.
func find(names ...string) (found []netlink.Link, err error) {
	for _, name := range names {
		link, err := netlink.LinkByName(name)
		if err == nil {
			found = append(found, link)
		} else if ignoreGone(err) != nil {
			return nil, fmt.Errorf("failed to look up interface %s: %w", name, err)
		}
	}
	return found, nil
}

// ignoreGone ignores that an interface has disappeared, which a port does whenever its container exits.
func ignoreGone(err error) error {
	if errors.Is(err, unix.ENODEV) || errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil
	}
	return err
}
