package fence

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// filter is the desired state of one kind of filter on an interface.
type filter struct {
	kind
	link     netlink.Link
	programs map[direction]*program
	// tcxLater accepts that the tcx program is missing while the tc filter is in force.
	tcxLater bool
}

// finding is the result of comparing a filter with the kernel.
type finding struct {
	object, problem string // empty: there is nothing to repair
	bypassed        bool   // frames can pass without the filter
}

func (f finding) difference(containers []int, apply func() error) []drift.Difference {
	if f.problem == "" {
		return nil
	}
	return []drift.Difference{{Object: f.object, Problem: f.problem, Containers: containers, Apply: apply}}
}

func (k kind) on(link netlink.Link) string { return k.name + " on " + link.Attrs().Name }

// inspect changes nothing. An interface that has disappeared has no problem.
func (f filter) inspect() (found finding, err error) {
	var tc, tcx string
	for _, d := range []direction{ingress, egress} {
		want := f.programs[d]
		if want == nil {
			continue
		}
		have, err := hook{f.kind, f.link, d}.read()
		if err != nil {
			return finding{}, ignoreGone(err)
		}
		bypassed := !have.enforces(want)
		found.bypassed = found.bypassed || bypassed
		// Another program may keep the place of the tc filter on its interface, if the tcx program does the work.
		if problem := have.tcProblem(want); problem != "" {
			if bypassed || f.obstacle(have) == nil {
				tc = cmp.Or(tc, problem)
			}
		}
		if f.needsTCX(have, want) {
			tcx = cmp.Or(tcx, have.tcxProblem(want))
		}
	}
	found.object = "tc filter " + f.on(f.link)
	if tc == "" {
		found.object = "tcx program " + f.on(f.link)
	}
	found.problem = cmp.Or(tc, tcx)
	return found, nil
}

func (f filter) needsTCX(have attached, want *program) bool {
	canWait := f.tcxLater && have.tcx == 0 && have.enforces(want)
	return !canWait && have.tcxProblem(want) != ""
}

func (f filter) compare() ([]drift.Difference, error) {
	found, err := f.inspect()
	return found.difference(nil, f.restore), err
}

// restore attaches what is missing or wrong. It fails if frames can still pass without the filter.
func (f filter) restore() error {
	var failed error
	for range 3 { // another program may be in the middle of its changes
		failed = f.restoreTC()
		if found, err := f.inspect(); err == nil && found.problem == "" {
			return nil
		}
		failed = errors.Join(failed, f.restoreTCX())
		found, err := f.inspect()
		if err == nil && !found.bypassed {
			return nil
		}
		failed = cmp.Or(failed, err, errors.New("another program removes it at once; stop that program"))
	}
	if _, err := netlink.LinkByIndex(f.link.Attrs().Index); err != nil {
		return ignoreGone(err)
	}
	return fmt.Errorf("failed to attach %s: %s", f.on(f.link), strings.ReplaceAll(failed.Error(), "\n", "; "))
}

func (f filter) restoreTC() error {
	err := f.attachTC()
	if err == nil || !owns(f.link) {
		return err
	}
	// The qdisc is of the wrong kind, or shares its filters. The kernel deletes it only under the name of its kind.
	_ = netlink.QdiscDel(&netlink.Ingress{QdiscAttrs: filterQdisc(f.link)})
	_ = netlink.QdiscDel(&netlink.Clsact{QdiscAttrs: filterQdisc(f.link)})
	return f.attachTC()
}

// attachTC replaces an earlier filter atomically.
func (f filter) attachTC() error {
	empty := netlink.QdiscAdd(&netlink.Clsact{QdiscAttrs: filterQdisc(f.link)}) == nil
	for d, want := range f.programs {
		h := hook{f.kind, f.link, d}
		if empty && netlink.FilterAdd(h.tcFilter(want.loaded.FD())) == nil { // a migration waits for this
			continue
		}
		have, err := h.read()
		if err != nil {
			return err
		}
		if have.tcProblem(want) == "" {
			continue
		}
		if err := f.obstacle(have); err != nil {
			return err
		}
		for _, other := range have.tcBefore {
			attrs := *other.Attrs()
			if other.Type() != "bpf" {
				attrs.Handle = 0 // all of that priority, so a later call may find nothing
			}
			_ = netlink.FilterDel(&netlink.GenericFilter{FilterAttrs: attrs, FilterType: other.Type()})
		}
		if err := ensureClsact(f.link); err != nil {
			return fmt.Errorf("cannot add a clsact qdisc, for which the kernel needs sch_ingress: %w", err)
		}
		if err := netlink.FilterReplace(h.tcFilter(want.loaded.FD())); err != nil {
			return fmt.Errorf("cannot add a tc filter, for which the kernel needs cls_bpf: %w", err)
		}
	}
	return nil
}

func (f filter) restoreTCX() error {
	for d, want := range f.programs {
		h := hook{f.kind, f.link, d}
		have, err := h.read()
		if err == nil && f.needsTCX(have, want) {
			err = h.attachTCX(have, want)
		}
		if err != nil {
			return fmt.Errorf("tcx: %w", err)
		}
	}
	return nil
}

// obstacle describes what is in the way of the tc filter and must not be removed, or returns nil.
func (f filter) obstacle(have attached) error {
	name := f.link.Attrs().Name
	switch {
	case owns(f.link):
		return nil
	case hasIngressQdisc(f.link):
		return fmt.Errorf("another program has added an ingress qdisc; make it use clsact, and run "+
			"'tc qdisc del dev %s ingress'", name)
	case len(have.tcBefore) > 0:
		first := have.tcBefore[0]
		return fmt.Errorf("another program has added a %s filter with the priority %d; give it a priority above 3",
			first.Type(), first.Attrs().Priority)
	}
	return nil
}

// owns reports whether an interface exists only for containers. The main bridge also carries the host's own traffic.
func owns(link netlink.Link) bool {
	prefix := strings.TrimRight(link.Attrs().Name, "0123456789")
	return isPort(link) || slices.Contains([]string{naming.OverlayPrefix, naming.VLANPrefix}, prefix)
}

// isPort reports whether an interface is the port or the stand-in of a container.
func isPort(link netlink.Link) bool {
	_, ok := containerOf(link)
	return ok
}

func containerOf(port netlink.Link) (id int, ok bool) {
	id, _, ok = naming.ParsePort(strings.Replace(port.Attrs().Name, naming.StandIn("vz"), "vz", 1))
	return id, ok
}
