package network

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	goruntime "runtime"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// legacyTable is a table of iptables-legacy, the default before Debian 10 and Red Hat 8. The kernel reads and replaces
// it as a whole.
type legacyTable struct {
	V6      bool
	Info    legacyInfo
	Entries []byte
}

// legacyInfo is struct ipt_getinfo.
type legacyInfo struct {
	Name          [32]byte
	Hooks         uint32
	Chains        [10]uint32 // start and end offsets of the built-in chains
	Entries, Size uint32
}

// Socket options and the size of struct ipt_get_entries, from linux/netfilter_ipv4/ip_tables.h.
const legacyGetInfo, legacyGetEntries, legacyReplace, legacyEntriesHead = 64, 65, 64, 40

// legacyNames lists the tables of a kind ("ip", "ip6", "arp") that are in use in the current network namespace.
func legacyNames(kind string) []string {
	b, _ := os.ReadFile("/proc/thread-self/net/" + kind + "_tables_names") // missing if the kernel has no legacy tables
	return strings.Fields(string(b))
}

// readLegacy reads the legacy tables of the current network namespace.
func readLegacy(bound *budget.Budget) (all []legacyTable, err error) {
	for _, kind := range []string{"ip", "ip6"} {
		for _, name := range legacyNames(kind) {
			t := legacyTable{V6: kind == "ip6"}
			copy(t.Info.Name[:], name)
			if err := t.read(bound); err != nil {
				return nil, fmt.Errorf("failed to read table %s of %stables: %w", name, kind, err)
			}
			all = append(all, t)
		}
	}
	return all, nil
}

func (t *legacyTable) read(bound *budget.Budget) (err error) {
	if t.Info, err = t.current(); err != nil {
		return err
	}
	if err := bound.Spend("the iptables rules", int(t.Info.Size)); err != nil {
		return err
	}
	b := make([]byte, legacyEntriesHead+t.Info.Size)
	binary.NativeEndian.PutUint32(b[copy(b, t.Info.Name[:]):], t.Info.Size)
	t.Entries = b[legacyEntriesHead:]
	return t.get(legacyGetEntries, unsafe.Pointer(&b[0]), len(b))
}

// current describes the table of the same name in the current network namespace.
func (t legacyTable) current() (legacyInfo, error) {
	info := legacyInfo{Name: t.Info.Name}
	err := t.get(legacyGetInfo, unsafe.Pointer(&info), int(unsafe.Sizeof(info)))
	return info, err
}

// write replaces the table of the same name with t.
func (t legacyTable) write() error {
	old, err := t.current()
	if err != nil {
		return err
	}
	counters := make([]byte, 16*(old.Entries+1)) // the kernel requires a buffer for the old counters
	var pin goruntime.Pinner
	pin.Pin(&counters[0])
	defer pin.Unpin()
	replace, err := binary.Append(nil, binary.NativeEndian, struct { // ipt_replace
		Name                 [32]byte
		Hooks, Entries, Size uint32
		Chains               [10]uint32
		Counters             uint32
		CountersAt           uint64
	}{
		t.Info.Name, t.Info.Hooks, t.Info.Entries, uint32(len(t.Entries)), t.Info.Chains, old.Entries,
		uint64(uintptr(unsafe.Pointer(&counters[0]))),
	})
	if err != nil {
		return err
	}
	return t.socket(func(fd, level int) error {
		return unix.SetsockoptString(fd, level, legacyReplace, string(replace)+string(t.Entries))
	})
}

func (t legacyTable) get(option uintptr, to unsafe.Pointer, size int) error {
	return t.socket(func(fd, level int) error {
		n := uint32(size)
		if _, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(level), option, uintptr(to),
			uintptr(unsafe.Pointer(&n)), 0); errno != 0 {
			return errno
		}
		return nil
	})
}

// socket calls use with a socket of the table's family. It is an unbound UDP socket, so a concurrent CRIU dump does not
// list it.
func (t legacyTable) socket(use func(fd, level int) error) error {
	family := unix.AF_INET
	level := unix.SOL_IP
	if t.V6 {
		family = unix.AF_INET6
		level = unix.SOL_IPV6
	}
	fd, err := unix.Socket(family, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return use(fd, level)
}

// usesOwnerMatch reports whether a rule uses the "owner" match, which is 56 bytes long.
func (t legacyTable) usesOwnerMatch() bool {
	return bytes.Contains(t.Entries, append(binary.NativeEndian.AppendUint16(nil, 56), "owner\x00"...))
}
