package fence

import (
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
)

// minBurst and maxBurst limit the bytes that a container may receive at once.
const minBurst, maxBurst = 128 << 10, 1 << 20

// bucket returns the root qdisc of a port with an inbound rate limit.
func bucket(port netlink.Link, rate int64) *netlink.Tbf {
	burst := min(max(rate/4, minBurst), maxBurst)
	return &netlink.Tbf{
		QdiscAttrs: rootOf(port), Rate: uint64(rate), Limit: uint32(min(burst+rate/4, 64<<20)),
		Buffer: netlink.Xmittime(uint64(rate), uint32(burst)),
	}
}

func rootOf(port netlink.Link) netlink.QdiscAttrs {
	return netlink.QdiscAttrs{
		LinkIndex: port.Attrs().Index, Handle: netlink.MakeHandle(1, 0), Parent: netlink.HANDLE_ROOT,
	}
}

// LimitIn limits the bytes per second that a container receives on a port. Zero means no limit.
func LimitIn(port netlink.Link, rate int64) error {
	if rate > 0 {
		return netlink.QdiscReplace(bucket(port, rate))
	}
	err := netlink.QdiscDel(&netlink.Tbf{QdiscAttrs: rootOf(port)})
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EINVAL) { // there was no limit
		return nil
	}
	return err
}

// RateIn returns the limit that the kernel has for a port.
func RateIn(port netlink.Link) (int64, error) {
	all, err := netlink.QdiscList(port)
	if err != nil {
		return 0, fmt.Errorf("failed to read the qdiscs of %s: %w", port.Attrs().Name, err)
	}
	for _, q := range all {
		if tbf, ok := q.(*netlink.Tbf); ok {
			return int64(tbf.Rate), nil
		}
	}
	return 0, nil
}

// queuesOf returns the outbound qdiscs of a port other than the default ones, the root first.
func queuesOf(port netlink.Link, all []netlink.Qdisc) (queues []netlink.Qdisc) {
	for _, q := range all {
		attrs := q.Attrs()
		isQueue := attrs.Handle != 0 && attrs.Parent != netlink.HANDLE_CLSACT
		if isQueue && attrs.LinkIndex == port.Attrs().Index {
			queues = append(queues, q)
		}
	}
	return queues
}

// CompareRates compares the rate limits of containers with the qdiscs of all interfaces, which list returns. It skips
// the ports without a limit.
func CompareRates(want []Container, list func() ([]netlink.Qdisc, error)) (all []drift.Difference, err error) {
	limited := slices.DeleteFunc(slices.Clone(want), func(c Container) bool { return c.RateIn == 0 })
	if len(limited) == 0 {
		return nil, nil
	}
	queues, err := list()
	if err != nil {
		return nil, fmt.Errorf("failed to read the qdiscs: %w", err)
	}
	for _, c := range limited {
		ports, err := find(c.Ports...)
		if err != nil {
			return all, err
		}
		for _, port := range ports {
			all = append(all, compareRate(c, port, queuesOf(port, queues))...)
		}
	}
	return all, nil
}

func compareRate(c Container, port netlink.Link, have []netlink.Qdisc) []drift.Difference {
	want := bucket(port, c.RateIn)
	found := finding{object: "qdisc tbf on " + port.Attrs().Name, problem: drift.Missing}
	replace := func() error { return ignoreGone(netlink.QdiscReplace(want)) }
	if len(have) == 0 {
		return found.difference([]int{c.ID}, replace)
	}

	found.problem = drift.Changed
	root, isBucket := have[0].(*netlink.Tbf)
	if !isBucket || len(have) > 1 { // a replacement changes neither the kind nor the children
		return found.difference([]int{c.ID}, func() error {
			_ = deleteQueue(have[0]) // it may be gone
			return replace()
		})
	}
	sameRate := root.Rate == want.Rate && root.Peakrate == 0
	sameSize := root.Limit == want.Limit && root.Buffer == want.Buffer
	if sameRate && sameSize && root.Handle == want.Handle {
		return nil
	}
	return found.difference([]int{c.ID}, replace)
}

func deleteQueue(q netlink.Qdisc) error {
	return netlink.QdiscDel(&netlink.GenericQdisc{QdiscAttrs: *q.Attrs(), QdiscType: q.Type()})
}

// CompareUnlimited returns a difference if an interface has a root qdisc other than the kernel's default.
func CompareUnlimited(name string, index int, all []netlink.Qdisc) []drift.Difference {
	for _, q := range all {
		attrs := q.Attrs()
		if attrs.LinkIndex == index && attrs.Parent == netlink.HANDLE_ROOT && attrs.Handle != 0 {
			found := finding{object: fmt.Sprintf("qdisc %s on %s", q.Type(), name), problem: drift.Unwanted}
			return found.difference(nil, func() error { return ignoreGone(deleteQueue(q)) })
		}
	}
	return nil
}
