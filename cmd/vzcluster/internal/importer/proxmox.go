package importer

import (
	"cmp"
	"errors"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// isProxmox reports whether a configuration has the syntax of Proxmox, and not that of OpenVZ.
func isProxmox(text string) bool { return regexp.MustCompile(`(?m)^[a-z]+\d*: `).MatchString(text) }

// readProxmox translates the configuration of a Proxmox container; see pct.conf(5).
func readProxmox(text string) *settings {
	s := newSettings()
	l := &s.request.Limits
	l.RAM = 512 << 20 // the default of Proxmox
	var description []string
	inSection := false
	cores := int64(0)
	setting := regexp.MustCompile(`^([a-z0-9_.-]+)\s*[:=]\s*(.*)$`)
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		switch m := setting.FindStringSubmatch(line); {
		case strings.HasPrefix(line, "["):
			inSection = true
			s.unmapped(line, "the archive has no snapshots or pending changes")
		case inSection || line == "":
		case line[0] == '#':
			description = append(description, unescape(line[1:]))
		case m == nil:
			s.unmapped(line, "it is not a setting")
		case m[1] == "description":
			description = append(description, unescape(m[2]))
		case m[1] == "cores":
			s.try(m[1], m[2], func() error { return scaled(m[2], 1, &cores) })
		default:
			s.try(m[1], m[2], func() error { return s.setProxmox(m[1], m[2]) })
		}
	}
	s.setCores(cores)
	s.request.Text = strings.TrimSpace(strings.Join(description, "\n"))
	return s
}

// setCores limits the container to a number of CPUs, unless that is zero. A lower limit of CPU time stays.
func (s *settings) setCores(cores int64) {
	switch l := &s.request.Limits; {
	case cores == 0:
	case l.MilliCPU == 0 || int64(l.MilliCPU) >= cores*1000:
		l.MilliCPU = cluster.Millicores(cores * 1000)
	default:
		l.CPUCount = cores
	}
}

func unescape(text string) string {
	if plain, err := url.PathUnescape(text); err == nil {
		return plain
	}
	return text
}

// properties parses a list such as "local:vm-1-disk-0,size=8G". A value without a key gets the key first.
func properties(text, first string) map[string]string {
	all := map[string]string{}
	for part := range strings.SplitSeq(text, ",") {
		if key, value, has := strings.Cut(part, "="); has {
			all[key] = value
		} else if part != "" {
			all[first] = part
		}
	}
	return all
}

// eachProperty maps the properties of a setting one by one.
func (s *settings) eachProperty(of string, all map[string]string, set func(key, value string) error) {
	for _, key := range slices.Sorted(maps.Keys(all)) {
		s.try(of+" "+key, all[key], func() error { return set(key, all[key]) })
	}
}

func (s *settings) setProxmox(key, value string) error {
	r := &s.request
	l := &s.request.Limits
	words := strings.FieldsFunc(value, func(c rune) bool { return strings.ContainsRune(" ,;", c) })
	switch strings.TrimRight(key, "0123456789") {
	case "ostype", "digest", "lock", "parent": // they only describe the container
	case "arch":
		s.checkArchitecture(value)
	case "hostname":
		return s.setHostname(value)
	case "memory":
		return scaled(value, 1<<20, &l.RAM)
	case "swap":
		return scaled(value, 1<<20, &l.Swap)
	case "cpulimit":
		return scaled(value, 1000, &l.MilliCPU)
	case "cpuunits": // 100 is normal since Proxmox 7, and 1024 was before
		if value != "1024" {
			return scaled(value, 10.24, &l.CPUUnits)
		}
	case "onboot":
		r.OnBoot = onBoot(isTrue(value))
	case "startup":
		s.eachProperty(key, properties(value, "order"), func(key, value string) error {
			order, err := strconv.Atoi(value)
			if key != "order" || err != nil || order < 0 {
				return errNoEquivalent
			}
			// Proxmox starts low numbers first, and containers without one last.
			r.BootOrder = max(cluster.MaxBootOrder-order, 1)
			return nil
		})
	case "nameserver":
		r.NameServers = words[:min(len(words), 3)]
		if len(words) > 3 {
			return errors.New("only the first three are used")
		}
	case "searchdomain":
		r.SearchDomains = words
	case "tags":
		for _, tag := range words {
			r.Labels[tag] = "true"
		}
	case "unprivileged":
		if !isTrue(value) {
			return errPrivileged
		}
	case "features":
		s.eachProperty(key, properties(value, ""), func(key, value string) error {
			if key == cluster.FeatureNesting || key == cluster.FeatureFUSE {
				s.setFeature(key, isTrue(value))
			} else if value != "0" {
				return errNoEquivalent
			}
			return nil
		})
	case "timezone":
		return errors.New("the container keeps its /etc/localtime")
	case "rootfs":
		s.setProxmoxRoot(properties(value, "volume"))
	case "mp":
		return s.setProxmoxMount(properties(value, "volume"))
	case "unused":
		return errors.New("its data is not in the archive")
	case "dev":
		return s.setDevice(properties(value, "path")["path"])
	case "net":
		s.addProxmoxNIC(key, properties(value, ""))
	default:
		return errNoEquivalent
	}
	return nil
}

func (s *settings) setProxmoxRoot(all map[string]string) {
	s.eachProperty("rootfs", all, func(key, value string) error {
		switch key {
		case "volume":
			if m := regexp.MustCompile(`(?:vm|subvol)-(\d+)-disk`).FindStringSubmatch(value); m != nil {
				s.setOldID(m[1])
			}
		case "size":
			return s.addDisk(value)
		case "acl": // always on
		default:
			return errNoEquivalent
		}
		return nil
	})
}

func (s *settings) addDisk(size string) error {
	n, err := cluster.ParseBytes(size)
	s.request.Limits.Disk += n
	return err
}

func (s *settings) setProxmoxMount(all map[string]string) error {
	switch {
	case strings.HasPrefix(all["volume"], "/"):
		return errHostDirectory
	case !isTrue(all["backup"]):
		return errVolume
	}
	if err := s.addDisk(cmp.Or(all["size"], "0")); err != nil {
		return err
	}
	s.unmapped("the mount point "+all["mp"], "its files and its size are now part of the container's own disk")
	return nil
}

func (s *settings) addProxmoxNIC(name string, all map[string]string) {
	n := nic{dynamic: true}
	l := &s.request.Limits
	s.eachProperty(name, all, func(key, value string) error {
		switch key {
		case "type":
		case "name":
			n.name = value
		case "bridge":
			n.link = value
		case "hwaddr":
			n.mac = value
		case "tag":
			return scaled(value, 1, &n.vlan)
		case "gw", "gw6":
			n.gateways = append(n.gateways, value)
		case "ip", "ip6":
			if key == "ip" && value == "dhcp" {
				n.dhcp = true
			}
			if !slices.Contains([]string{"dhcp", "auto", "manual"}, value) {
				return n.addAddress(value)
			}
		case "rate": // mebibytes per second
			if len(s.nics) > 0 {
				return errOneRate
			}
			return cmp.Or(scaled(value, 8<<20, &l.NetIn), scaled(value, 8<<20, &l.NetOut))
		case "firewall":
			if isTrue(value) {
				return errors.New("all traffic is allowed; set rules with 'vzcluster firewall'")
			}
		default:
			return errNoEquivalent
		}
		return nil
	})
	s.nics = append(s.nics, n)
}
