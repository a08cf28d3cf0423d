package importer

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// isProxmox reports whether a configuration has the syntax of Proxmox, and not that of OpenVZ.
func isProxmox(text string) bool {
	firstKey := regexp.MustCompile(`(?m)^\s*(?:[a-z][\w.]*:|[A-Z]\w*=)`).FindString(text)
	return strings.HasSuffix(firstKey, ":")
}

// readProxmox translates the configuration of a Proxmox container; see pct.conf(5).
func readProxmox(text string) *settings {
	s := newSettings()
	s.request.Limits.RAM = 512 << 20 // the default of Proxmox
	all := s.readProxmoxLines(text)
	byNumber := func(a, b string) int { return cmp.Or(len(a)-len(b), cmp.Compare(a, b)) } // net2 before net10
	cores := int64(0)
	for _, key := range slices.SortedFunc(maps.Keys(all), byNumber) {
		s.try(key, all[key], func() error {
			if key == "cores" {
				return scaled(all[key], 1, &cores)
			}
			return s.setProxmox(key, all[key])
		})
	}
	s.setCores(min(cores, cluster.MaxCPUCount))
	if !isTrue(all["unprivileged"]) { // Proxmox omits the key for a privileged container
		s.unmapped("the privileged mode", errPrivileged.Error())
	}
	return s
}

// readProxmoxLines translates the description and the keys of LXC, which can be repeated. It returns the last value of
// each other key.
func (s *settings) readProxmoxLines(text string) map[string]string {
	all := map[string]string{}
	var description []string
	inSection := false
	assignment := regexp.MustCompile(`^([a-z0-9_.-]+)\s*[:=]\s*(.*)$`)
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		switch m := assignment.FindStringSubmatch(line); {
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
		case strings.HasPrefix(m[1], "lxc."):
			s.try(m[1], m[2], func() error { return s.setLXC(m[1], strings.Fields(m[2])) })
		default:
			all[m[1]] = m[2]
		}
	}
	s.request.Text = strings.TrimSpace(strings.Join(description, "\n"))
	return all
}

// setLXC translates the keys of LXC that pass a device or a directory to the container.
func (s *settings) setLXC(key string, words []string) error {
	if len(words) < 2 {
		return errNoEquivalent
	}
	switch key {
	case "lxc.cgroup.devices.allow", "lxc.cgroup2.devices.allow":
		files := map[string]string{"c 10:200": "/dev/net/tun", "c 10:229": "/dev/fuse"}
		return s.setDevice(files[words[0]+" "+words[1]])
	case "lxc.mount.entry":
		switch source := path.Clean(words[0]); {
		case source == "/dev/net":
			return s.setDevice("/dev/net/tun")
		case strings.HasPrefix(source, "/dev/"):
			return s.setDevice(source)
		case path.IsAbs(source):
			return errHostDirectory
		}
	}
	return errNoEquivalent
}

// setProxmoxWeight translates cpuunits. The normal value is 100 with cgroup v2, and was 1024 before Proxmox VE 7.
func (s *settings) setProxmoxWeight(value string) error {
	const normalV1, maxV2 = 1024, 10000
	var weight int64
	if err := scaled(value, 1, &weight); err != nil {
		return err
	}
	units := &s.request.Limits.CPUUnits
	if weight == normalV1 || weight > maxV2 {
		return scaled(value, 1, units)
	}
	if weight >= normalV1/2 {
		s.notef("cpuunits=%d is taken as relative to 100; if it is from before Proxmox VE 7, use --cpuunits %[1]d",
			weight)
	}
	return scaled(value, 10.24, units)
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
	return regexp.MustCompile(`%[[:xdigit:]]{2}`).ReplaceAllStringFunc(text, func(code string) string {
		plain, _ := url.PathUnescape(code) // the pattern admits only valid ones
		return plain
	})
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
	words := strings.FieldsFunc(value, func(c rune) bool { return strings.ContainsRune(" \t,;", c) })
	switch strings.TrimRight(key, "0123456789") {
	case "ostype", "digest", "lock", "parent", "snaptime": // they only describe the container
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
	case "cpuunits":
		return s.setProxmoxWeight(value)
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
		r.NameServers = words
	case "searchdomain":
		r.SearchDomains = words
	case "tags":
		for _, tag := range words {
			r.Labels[tag] = "true"
		}
	case "unprivileged": // readProxmox notes it
	case "hookscript":
		return errors.New("set action scripts with 'vzcluster script'")
	case "entrypoint", "env":
		return fmt.Errorf("set it with 'vzcluster set --%s'", key)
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
			diskName := regexp.MustCompile(`(?:vm|subvol|base|basevol)-(\d+)-disk[^/]*$`)
			if m := diskName.FindStringSubmatch(value); m != nil {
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
	n, err := cluster.ParseBytesIn(size, 1)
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
	for _, option := range []string{"ro", "mountoptions", "quota", "idmap"} {
		if value := all[option]; value != "" && value != "0" {
			s.unmapped(option+"="+value+" of "+all["mp"], "it is no longer a mount point")
		}
	}
	return nil
}

func (s *settings) addProxmoxNIC(name string, all map[string]string) {
	n := nic{dynamic: true}
	l := &s.request.Limits
	s.eachProperty(name, all, func(key, value string) error {
		switch key {
		case "type", "host-managed": // the host configures every interface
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
			switch key + "=" + value {
			case "ip=manual", "ip6=manual":
			case "ip=dhcp":
				n.dhcp = true
			case "ip6=dhcp", "ip6=auto":
				return errDynamicIPv6
			default:
				return n.addAddress(value)
			}
		case "rate": // mebibytes per second
			if len(s.nics) > 0 {
				return errOneRate
			}
			return cmp.Or(scaled(value, 8<<20, &l.NetIn), scaled(value, 8<<20, &l.NetOut))
		case "firewall":
			if isTrue(value) {
				return errFirewall
			}
		default:
			return errNoEquivalent
		}
		return nil
	})
	s.nics = append(s.nics, n)
}
