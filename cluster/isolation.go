package cluster

import (
	"slices"
	"strings"
)

// OverlayPort is the UDP port on which hosts exchange the traffic of overlays.
const OverlayPort = 4789

// ProjectLinks lists the pairs of projects whose containers may reach each other, such as "shop:db,default:*". In a
// pair such as "proxy>shop", only the first may open connections. An asterisk stands for every project. The projects
// need not exist.
type ProjectLinks string

const anyProject = "*"

// Separators of the two projects of a link.
const (
	bothWays = ":"
	oneWay   = ">"
)

// Since implements Leveled.
func (l ProjectLinks) Since() Level {
	if strings.Contains(string(l), oneWay) {
		return 3
	}
	return FirstLevel
}

func (l ProjectLinks) check() error {
	if l == "" {
		return nil
	}
	for pair := range strings.SplitSeq(string(l), ",") {
		a, b, found := strings.Cut(pair, bothWays)
		if !found {
			a, b, _ = strings.Cut(pair, oneWay)
		}
		for _, name := range []string{a, b} {
			if name != anyProject && CheckName("project", name) != nil {
				return Refuse(ErrInvalid, "invalid project link %q; use two project names such as shop:db, "+
					"or proxy>shop for one direction; * stands for every project", pair)
			}
		}
	}
	return nil
}

// Projects returns the sorted names that the links contain.
func (l ProjectLinks) Projects() []string {
	names := strings.FieldsFunc(string(l), func(r rune) bool { return strings.ContainsRune(","+bothWays+oneWay, r) })
	names = slices.DeleteFunc(names, func(name string) bool { return name == anyProject })
	slices.Sort(names)
	return slices.Compact(names)
}

// has reports whether a pair with a separator names a and then b.
func (l ProjectLinks) has(a, separator, b string) bool {
	is := func(pattern, name string) bool { return pattern == anyProject || pattern == name }
	for pair := range strings.SplitSeq(string(l), ",") {
		x, y, found := strings.Cut(pair, separator)
		if found && is(x, a) && is(y, b) {
			return true
		}
	}
	return false
}

// Connect reports whether the containers of two projects, given by name, may reach each other.
func (l ProjectLinks) Connect(a, b string) bool {
	if a == b || l.has(a, bothWays, b) || l.has(b, bothWays, a) {
		return true
	}
	return l.Leads(a, b) && l.Leads(b, a)
}

// Leads reports whether a one-way link lets the containers of a project resolve those of another, and connect to them.
func (l ProjectLinks) Leads(from, to string) bool { return l.has(from, oneWay, to) }

// ConnectAll reports whether the links turn isolation off.
func (l ProjectLinks) ConnectAll() bool {
	return slices.Contains(strings.Split(string(l), ","), anyProject+":"+anyProject)
}

// MACRange returns the lowest and the highest MAC address that the cluster assigns to containers.
func MACRange() (first, last string) { return MACOf(0, 0), MACOf(MaxCTID, MaxNICs-1) }
