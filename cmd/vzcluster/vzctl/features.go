package vzctl

import (
	"fmt"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// features parses --features values such as nfs:on. Unsupported features produce a warning.
func features(p *params, v string) error {
	for _, word := range strings.FieldsFunc(v, func(r rune) bool { return r == ',' || r == ' ' }) {
		name, state, _ := strings.Cut(word, ":")
		if state != "on" && state != "off" {
			return fmt.Errorf("%s must have the form FEATURE:on or FEATURE:off", word)
		}
		switch name {
		case cluster.FeatureNesting, cluster.FeatureTUN, cluster.FeatureFUSE:
			p.feature(name, state == "on")
		case "nfs", "nfsd":
			p.warnings = append(p.warnings,
				"Warning: --features "+name+
					" is ignored: the kernel cannot mount or serve NFS in a user namespace; "+
					"mount it on the hosts and use `vzcluster create --bind`")
		default:
			p.warnings = append(p.warnings,
				"Warning: --features "+name+" is ignored: this feature cannot be set per container")
		}
	}
	return nil
}

// devnodes parses a device such as net/tun:rw. The mode none removes the device.
func devnodes(p *params, v string) error {
	name, mode, ok := strings.Cut(v, ":")
	validMode := mode == "none" || strings.Trim(mode, "rwq") == ""
	if !ok || name == "" || !validMode {
		return fmt.Errorf("%s must have the form DEVICE:MODE, such as net/tun:rw", v)
	}
	feature := "/dev/" + name
	switch name {
	case "net/tun":
		feature = cluster.FeatureTUN
	case "fuse":
		feature = cluster.FeatureFUSE
	}
	p.feature(feature, mode != "none")
	return nil
}

func (p *params) feature(name string, on bool) {
	if !on {
		name += "=off"
	}
	_ = extend(p, "feature", name)
}
