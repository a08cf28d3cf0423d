package proc

import (
	"io"
	"iter"
	"strconv"
	"strings"
)

// Mapping is a line of /proc/PID/maps, or the first line of an entry of smaps.
type Mapping struct {
	Start, End  uint64
	Permissions string // such as "r-xp"
	Device      string // major:minor, in hexadecimal
	Inode       string // in decimal
	Name        string // a path, a name such as "[vdso]", or ""
}

// ParseMapping parses one line. A process can have thousands, so skip lines of no interest before parsing them.
func ParseMapping(line string) (m Mapping, ok bool) {
	addresses, rest, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
	m.Permissions, rest, _ = strings.Cut(rest, " ")
	_, rest, _ = strings.Cut(rest, " ") // the offset
	m.Device, rest, _ = strings.Cut(rest, " ")
	m.Inode, rest, _ = strings.Cut(rest, " ")
	m.Name = strings.TrimLeft(rest, " ")
	if len(m.Permissions) != 4 || m.Inode == "" {
		return Mapping{}, false
	}

	start, end, _ := strings.Cut(addresses, "-")
	var err error
	if m.Start, err = strconv.ParseUint(start, 16, 64); err != nil {
		return Mapping{}, false
	}
	if m.End, err = strconv.ParseUint(end, 16, 64); err != nil {
		return Mapping{}, false
	}
	return m, true
}

// Mappings yields the mappings of a process without keeping them. It ends early where ReadLayoutsWithin fails.
func Mappings(pid int) iter.Seq[Mapping] {
	return func(yield func(Mapping) bool) {
		_ = Lines(Path(pid, "maps"), func(line []byte) error {
			if m, ok := ParseMapping(string(line)); ok && !yield(m) {
				return io.EOF
			}
			return nil
		})
	}
}

// Readable reports whether the mapping has PROT_READ.
func (m Mapping) Readable() bool { return strings.Contains(m.Permissions, "r") }

// Writable reports whether the mapping has PROT_WRITE.
func (m Mapping) Writable() bool { return strings.Contains(m.Permissions, "w") }

// Executable reports whether the mapping has PROT_EXEC.
func (m Mapping) Executable() bool { return strings.Contains(m.Permissions, "x") }

// Shared reports whether the mapping was made with MAP_SHARED.
func (m Mapping) Shared() bool { return strings.Contains(m.Permissions, "s") }
