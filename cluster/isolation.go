package cluster

import (
	"slices"
	"strings"
)

// OverlayPort is the UDP port on which hosts exchange the traffic of overlays.
const OverlayPort = 4789

// ProjectLinks lists the pairs of projects whose containers may reach each other, such as "shop:db,default:*". An
// asterisk stands for every project. The projects need not exist.
type ProjectLinks string

const anyProject = "*"

func (l ProjectLinks) check() error {
	if l == "" {
		return nil
	}
	for pair := range strings.SplitSeq(string(l), ",") {
		a, b, _ := strings.Cut(pair, ":")
		for _, name := range []string{a, b} {
			if name != anyProject && CheckName("project", name) != nil {
				return Refuse(ErrInvalid,
					"invalid project link %q; use two project names such as shop:db, or * for every project", pair)
			}
		}
	}
	return nil
}

// Connect reports whether the containers of two projects, given by name, may reach each other.
func (l ProjectLinks) Connect(a, b string) bool {
	is := func(pattern, name string) bool { return pattern == anyProject || pattern == name }
	for pair := range strings.SplitSeq(string(l), ",") {
		x, y, _ := strings.Cut(pair, ":")
		forward := is(x, a) && is(y, b)
		backward := is(x, b) && is(y, a)
		if forward || backward {
			return true
		}
	}
	return a == b
}

// ConnectAll reports whether the links turn isolation off.
func (l ProjectLinks) ConnectAll() bool {
	return slices.Contains(strings.Split(string(l), ","), anyProject+":"+anyProject)
}

// MACRange returns the lowest and the highest MAC address that the cluster assigns to containers.
func MACRange() (first, last string) { return MACOf(0, 0), MACOf(MaxCTID, MaxNICs-1) }
