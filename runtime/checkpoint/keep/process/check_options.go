package process

import (
	"bytes"
	"fmt"
	"sync"

	"golang.org/x/sys/unix"
)

// numbers is a range of socket options, including both ends.
type numbers struct{ level, first, last int }

// optionSearch finds the settings of sockets among options of which it knows only the numbers.
type optionSearch struct {
	ranges   []numbers
	defaults sync.Map // by kind, the options in the ranges that this kernel has
}

// unknownOptions covers the numbers that kernels after Linux 7.3 will assign next. The firewalls occupy those that
// follow at the levels SOL_IP and SOL_IPV6.
var unknownOptions = &optionSearch{ranges: []numbers{
	{unix.SOL_SOCKET, 86, 127},
	{unix.SOL_IP, 53, 63},
	{unix.SOL_IPV6, 79, 79},
	{unix.SOL_TCP, 47, 79},
	{unix.SOL_UDP, 105, 127},
	{unix.SOL_PACKET, 25, 47},
	{unix.SOL_NETLINK, 13, 31},
}}

// optionsOf returns the options that a new socket has.
func (s *optionSearch) optionsOf(k kind) (out []defaultValue) {
	if known, ok := s.defaults.Load(k); ok {
		return known.([]defaultValue)
	}
	fd, err := k.create()
	if err != nil { // Capture reports that
		return nil
	}
	defer unix.Close(fd)
	for _, r := range s.ranges {
		for number := r.first; number <= r.last && k.has(r.level); number++ {
			if value, err := getOption(fd, r.level, number, make([]byte, maxOptionSize)); err == nil {
				out = append(out, defaultValue{option{level: r.level, number: number}, value})
			}
		}
	}
	s.defaults.Store(k, out)
	return out
}

// changed returns the options that a program has set. A value that a new socket does not accept is no setting.
func (s *optionSearch) changed(fd int, k kind) (out []option) {
	for _, d := range s.optionsOf(k) {
		value, err := getOption(fd, d.level, d.number, make([]byte, maxOptionSize))
		if err != nil || bytes.Equal(value, d.value) {
			continue
		}
		fresh, err := k.create()
		if err != nil {
			continue
		}
		if setOption(fresh, d.level, d.number, value) == nil {
			out = append(out, d.option)
		}
		unix.Close(fresh)
	}
	return out
}

// checkUnknownOptions finds the options that are newer than this program. A restore sets only those that it knows,
// because an image must not choose what the host's root does.
func (c *checker) checkUnknownOptions(t *task, fd int, k kind) {
	for _, o := range unknownOptions.changed(fd, k) {
		c.lasting(t, fmt.Sprintf("it has set option %d of level %d on a socket, which this version of vzcluster "+
			"does not know", o.number, o.level), "upgrade vzcluster, or migrate the container with --offline")
	}
}
