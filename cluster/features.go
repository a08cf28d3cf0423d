package cluster

import (
	"maps"
	"path"
	"slices"
	"strings"
)

// The named features. A feature can also be the path of a host device, such as /dev/ttyUSB0. All are off by default.
const (
	FeatureNesting = "nesting" // nested containers
	FeatureTUN     = "tun"     // /dev/net/tun
	FeatureFUSE    = "fuse"    // /dev/fuse

	FeatureDHCPServer = "dhcp-server" // the host passes its DHCP replies and relayed requests

	FeatureFullSandboxes = "full-sandboxes" // no sandbox option of a systemd service is turned off
)

// maxFeatures limits the features of one container.
const maxFeatures = 16

// Features is a sorted list of enabled features.
type Features []string

// With returns the features after a change. A false value disables a feature.
func (f Features) With(change map[string]bool) Features {
	out := map[string]bool{}
	for _, name := range f {
		out[name] = true
	}
	maps.Copy(out, change)
	maps.DeleteFunc(out, func(_ string, on bool) bool { return !on })
	if len(out) == 0 {
		return nil
	}
	return slices.Sorted(maps.Keys(out))
}

// NeedRestart reports whether a running container gets the change from old to f only at its next start.
func (f Features) NeedRestart(old Features) bool {
	atOnce := map[string]bool{FeatureDHCPServer: false}
	return !slices.Equal(f.With(atOnce), old.With(atOnce))
}

// Devices are the device files that the features give a container.
func (f Features) Devices() (out []string) {
	for _, name := range f {
		switch {
		case name == FeatureTUN:
			out = append(out, "/dev/net/tun")
		case name == FeatureFUSE:
			out = append(out, "/dev/fuse")
		case strings.HasPrefix(name, "/"):
			out = append(out, name)
		}
	}
	return out
}

// FeatureWarning describes the drawbacks of a feature in one sentence.
func FeatureWarning(feature string) string {
	switch feature {
	case FeatureNesting:
		return "it exposes more of the kernel (keyrings, pivot_root, TUN), /proc and /sys show the host's values and " +
			"the disks of other containers, and a running nested container blocks live migration"
	case FeatureDHCPServer:
		return "it can give other machines in its networks an address, a gateway and name servers"
	case FeatureFullSandboxes:
		return "a service of the distribution can block live migration with its sandbox"
	case FeatureTUN, FeatureFUSE:
		return "no live migration while a process has it open"
	}
	return "the container gets the same access to the device as the host, and no live migration is possible while a " +
		"process has it open"
}

func (f Features) Check() error {
	if len(f) > maxFeatures {
		return Refuse(ErrInvalid, "a container can have at most %d features and devices, not %d", maxFeatures, len(f))
	}
	named := []string{FeatureNesting, FeatureTUN, FeatureFUSE, FeatureDHCPServer, FeatureFullSandboxes}
	for _, name := range f {
		switch {
		case slices.Contains(named, name):
		case name == "nfs", name == "nfsd":
			return Refuse(ErrInvalid,
				"cannot enable %s: Linux does not let a user namespace mount or serve NFS; "+
					"mount it on the hosts and use --bind DIR:PATH:shared", name)
		case isDevicePath(name):
		default:
			return Refuse(ErrInvalid, "there is no feature %q; use %s, or a device such as /dev/ttyUSB0",
				name, strings.Join(named, ", "))
		}
	}
	return nil
}

// isDevicePath reports whether name is a clean path below /dev without spaces or control characters.
func isDevicePath(name string) bool {
	if len(name) > 256 || strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' }) {
		return false
	}
	return strings.HasPrefix(name, "/dev/") && path.Clean(name) == name
}
