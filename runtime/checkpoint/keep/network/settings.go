package network

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// settingKinds selects the attributes of an interface that are set just as the kernel reports them.
func settingKinds(kind string) func(uint16) bool {
	all := []uint16{
		unix.IFLA_IFALIAS, unix.IFLA_GROUP, unix.IFLA_TXQLEN, unix.IFLA_BROADCAST, unix.IFLA_LINKMODE,
		unix.IFLA_PROTO_DOWN, unix.IFLA_GSO_MAX_SEGS, unix.IFLA_GSO_MAX_SIZE, unix.IFLA_GRO_MAX_SIZE,
		unix.IFLA_GSO_IPV4_MAX_SIZE, unix.IFLA_GRO_IPV4_MAX_SIZE,
	}
	if kind == "dummy" { // other kinds derive it
		all = append(all, unix.IFLA_CARRIER)
	}
	return oneOf(all...)
}

// readOutsideNetlink adds the settings that no netlink dump of the interfaces has.
func readOutsideNetlink(all []iface) error {
	groups, err := proc.ReadText("/proc/thread-self/net/dev_mcast")
	if err != nil {
		return err
	}
	static := map[string][]net.HardwareAddr{}
	for line := range strings.Lines(groups) {
		const name, isStatic, address = 1, 3, 4
		if columns := strings.Fields(line); len(columns) > address && columns[isStatic] != "0" {
			mac, _ := hex.DecodeString(columns[address])
			static[columns[name]] = append(static[columns[name]], mac)
		}
	}
	for at, i := range all {
		all[at].Multicast = static[i.Name]
		if all[at].Offloads, err = requestedOffloads(i.Name); err != nil {
			return fmt.Errorf("failed to read the offloads of interface %s: %w", i.Name, err)
		}
	}
	return nil
}

// writeSettings restores the settings of interfaces that have their final names.
func writeSettings(want []iface, here indexMap) (failed error) {
	for _, w := range want {
		if err := cmp.Or(writeOffloads(w.Name, w.Offloads), w.joinGroups()); err != nil {
			failed = errors.Join(failed, fmt.Errorf("failed to configure interface %s: %w", w.Name, err))
		}
	}

	// One setting can change another, so each pass compares all of them.
	const passes = 3
	var differing string
	for range passes {
		have, err := readInterfaces()
		if err != nil {
			return errors.Join(failed, err)
		}
		differing = ""
		for _, w := range want {
			at := slices.IndexFunc(have, func(h iface) bool { return h.Index == here[w.Index] })
			if at < 0 { // createInterfaces has reported it
				continue
			}
			changed, err := w.adjust(have[at])
			if err != nil {
				return errors.Join(failed, fmt.Errorf("failed to configure interface %s: %w", w.Name, err))
			}
			if changed {
				differing = w.Name
			}
		}
		if differing == "" {
			return failed
		}
	}
	return errors.Join(failed, fmt.Errorf("the kernel has changed a setting of interface %s", differing))
}

// adjust gives an interface those settings of i that it lacks.
func (i iface) adjust(have iface) (changed bool, err error) {
	if len(i.Settings) > maxAttribute || len(i.OtherNames) > 2*maxAttribute-unix.SizeofRtAttr-1 {
		return false, errors.New("its attributes are too large")
	}
	wanted, err := parse(i.Settings, 0)
	if err != nil {
		return false, err
	}
	reported, _ := parse(have.Settings, 0)
	isSetting := settingKinds(have.Kind)
	differing := wanted.differingFrom(reported).encode(func(kind uint16) bool {
		knownToKernel := kind == unix.IFLA_IFALIAS || reported.get(kind) != nil // the others are always reported
		return isSetting(kind) && knownToKernel
	})
	head := linkHead(have.Index, 0, 0)
	if len(differing) > 0 {
		changed = true
		err = execute(unix.NETLINK_ROUTE, unix.RTM_SETLINK, 0, slices.Concat(head, differing))
	}
	if len(i.OtherNames) > 0 && len(have.OtherNames) == 0 {
		changed = true
		names := attr(unix.IFLA_PROP_LIST|unix.NLA_F_NESTED, i.OtherNames)
		err = errors.Join(err, execute(unix.NETLINK_ROUTE, unix.RTM_NEWLINKPROP, 0, slices.Concat(head, names)))
	}
	return changed, err
}

func (i iface) joinGroups() error {
	for _, mac := range i.Multicast {
		request := struct {
			name    [unix.IFNAMSIZ]byte
			family  uint16
			address [22]byte
		}{name: deviceName(i.Name)}
		copy(request.address[:], mac)
		if err := deviceIoctl(unix.SIOCADDMULTI, &request); err != nil {
			return fmt.Errorf("failed to add the multicast address %s: %w", mac, err)
		}
	}
	return nil
}

func deviceName(name string) (field [unix.IFNAMSIZ]byte) {
	copy(field[:unix.IFNAMSIZ-1], name)
	return field
}

// deviceIoctl makes a request whose argument has the layout of struct ifreq.
func deviceIoctl[T any](number uintptr, request *T) error {
	s, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(s)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(s), number, uintptr(unsafe.Pointer(request))); errno != 0 {
		return errno
	}
	return nil
}
