package cluster

import (
	"strconv"
	"strings"
)

// HostPorts is the range of the hosts' ports that the users of a project may publish, such as "20000-20099" or "443".
// The empty value is no port. An administrator grants the range, because a published port takes the connections of a
// host's service on that port.
type HostPorts string

// Bounds returns the first and the last port. ok is false if the range is empty or invalid.
func (r HostPorts) Bounds() (first, last int, ok bool) {
	from, to, isRange := strings.Cut(string(r), "-")
	if !isRange {
		to = from
	}
	a, errFrom := strconv.ParseUint(from, 10, 16)
	b, errTo := strconv.ParseUint(to, 10, 16)
	parsed := errFrom == nil && errTo == nil
	return int(a), int(b), parsed && 0 < a && a <= b
}

// Contains reports whether port is in the range.
func (r HostPorts) Contains(port int) bool {
	first, last, ok := r.Bounds()
	return ok && first <= port && port <= last
}

func (r HostPorts) Check() error {
	if _, _, ok := r.Bounds(); !ok && r != "" {
		return Refuse(ErrInvalid, "%q is not a range of ports; use a port or a range such as 20000-20099", string(r))
	}
	return nil
}
