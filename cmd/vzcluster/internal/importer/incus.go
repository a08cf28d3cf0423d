package importer

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// incusIndex is the index.yaml of an export of Incus or LXD.
type incusIndex struct {
	Name      string      `yaml:"name"`
	Type      string      `yaml:"type"`
	Optimized bool        `yaml:"optimized"`
	Snapshots []string    `yaml:"snapshots"`
	Config    incusBackup `yaml:"config"` // empty in old versions of LXD, which have only backup.yaml
}

// incusBackup is the backup.yaml of an instance. LXD 6 has renamed its key.
type incusBackup struct {
	Container *incusInstance `yaml:"container"`
	Instance  *incusInstance `yaml:"instance"`
}

func (b incusBackup) instance() *incusInstance { return cmp.Or(b.Container, b.Instance) }

// incusInstance holds the settings of an instance, including those of its profiles.
type incusInstance struct {
	Architecture string                       `yaml:"architecture"`
	Description  string                       `yaml:"description"`
	Ephemeral    bool                         `yaml:"ephemeral"`
	Stateful     bool                         `yaml:"stateful"`
	Config       map[string]string            `yaml:"expanded_config"`
	Devices      map[string]map[string]string `yaml:"expanded_devices"`
}

// visitIncus reads an entry of an export that is outside the container's root file system.
func (d *dump) visitIncus(name string, in *tarfile.Reader) error {
	read := func(to any) error {
		text, err := in.Bytes(template.MaxConfig)
		if err != nil {
			return err
		}
		if err := yaml.Unmarshal(text, to); err != nil {
			return fmt.Errorf("invalid %s: %s", name, yaml.FormatError(err, false, false))
		}
		return nil
	}
	switch parts := strings.Split(name, "/"); {
	case name == template.IncusIndex:
		earlier := cmp.Or(d.incus, &incusIndex{}).Config
		d.incus = &incusIndex{}
		if err := read(d.incus); err != nil {
			return err
		}
		if d.incus.Config.instance() == nil {
			d.incus.Config = earlier
		}
		return d.incus.check()
	case name == "backup/container/backup.yaml":
		if d.incus = cmp.Or(d.incus, &incusIndex{}); d.incus.Config.instance() == nil {
			return read(&d.incus.Config)
		}
	case len(parts) == 3 && parts[0] == "backup" && parts[1] == "volumes":
		d.lose("storage volumes in the archive", name)
	}
	return nil
}

// check refuses an export that does not hold the files of a container.
func (i *incusIndex) check() error {
	switch {
	case i.Type == "virtual-machine":
		return template.ErrMachine
	case i.Type != "container" && i.Type != "":
		return fmt.Errorf("it is the export of a storage volume or bucket (type %s), not of a container", i.Type)
	case i.Optimized:
		return errors.New("it is an optimized export, which only its storage driver can read; " +
			"export the container without --optimized-storage")
	}
	return nil
}

// readIncus translates the settings of an Incus or LXD container.
func readIncus(index *incusIndex) *settings {
	s := newSettings()
	s.setName(index.Name)
	if cluster.CheckName("host", strings.ToLower(index.Name)) == nil {
		s.request.Hostname = index.Name
	}
	if len(index.Snapshots) > 0 {
		s.unmapped("the snapshots "+strings.Join(index.Snapshots, ", "), "only the current files are imported")
	}
	old := index.Config.instance()
	if old == nil {
		s.nics = []nic{{dynamic: true}}
		s.notef("the archive has no settings, so the defaults apply")
		return s
	}
	s.request.Text = old.Description
	s.checkArchitecture(old.Architecture)
	if old.Ephemeral {
		s.unmapped("ephemeral", "the container stays when it stops")
	}
	if old.Stateful {
		s.unmapped("the saved memory", "the container boots from its disk")
	}
	var cores int64
	for _, key := range slices.Sorted(maps.Keys(old.Config)) {
		s.try(key, old.Config[key], func() error { return s.setIncus(key, old.Config[key], &cores) })
	}
	s.setCores(cores)
	for _, name := range slices.Sorted(maps.Keys(old.Devices)) {
		s.addIncusDevice(name, old.Devices[name], old.Config)
	}
	if i := slices.IndexFunc(s.nics, func(n nic) bool { return n.name == "eth0" }); i > 0 {
		s.nics[0], s.nics[i] = s.nics[i], s.nics[0]
	}
	return s
}

func (s *settings) setIncus(key, value string, cores *int64) error {
	r := &s.request
	l := &s.request.Limits
	switch key {
	case "limits.memory":
		if strings.HasSuffix(value, "%") {
			return errors.New("the memory of the old host is unknown; choose a size with --ram")
		}
		return incusSize(value, "B", &l.RAM)
	case "limits.memory.swap":
		if isTrue(value) {
			return errors.New("swap needs a size; choose one with --swap")
		} else if value != "false" {
			return incusSize(value, "B", &l.Swap)
		}
	case "limits.cpu":
		return s.countCPUs(value, cores)
	case "limits.cpu.allowance":
		return s.setAllowance(value)
	case "limits.processes":
		return scaled(value, 1, &l.PIDs)
	case "limits.disk.priority": // 5 is normal
		err := scaled(value, 20, &l.IOWeight)
		l.IOWeight = max(l.IOWeight, 1)
		return err
	case "boot.autostart":
		r.OnBoot = onBoot(isTrue(value))
	case "boot.autostart.priority":
		order, err := strconv.Atoi(value)
		r.BootOrder = min(max(order, -cluster.MaxBootOrder), cluster.MaxBootOrder)
		return err
	case "security.nesting":
		s.setFeature(cluster.FeatureNesting, isTrue(value))
	case "security.privileged":
		if isTrue(value) {
			return errPrivileged
		}
	default:
		if name, is := strings.CutPrefix(key, "environment."); is {
			return s.setVariable(name, value)
		}
		label, isUser := strings.CutPrefix(key, "user.")
		switch plain := regexp.MustCompile(`^[\w.@/+-]{1,63}$`); {
		case strings.HasPrefix(key, "volatile."), strings.HasPrefix(key, "image."): // they only describe the container
		case isUser && plain.MatchString(label) && plain.MatchString(value):
			r.Labels[label] = value
		default:
			return errNoEquivalent
		}
	}
	return nil
}

// setVariable adds an environment variable.
func (s *settings) setVariable(name, value string) error {
	if !regexp.MustCompile(`^[^\s=]+$`).MatchString(name) {
		return errors.New("it is not a valid name of a variable")
	}
	if s.request.Env == nil {
		s.request.Env = map[string]string{}
	}
	s.request.Env[name] = value
	return nil
}

// countCPUs reads a number of CPUs, or a list such as 0-3,8.
func (s *settings) countCPUs(value string, cores *int64) error {
	if !strings.ContainsAny(value, ",-") {
		return scaled(value, 1, cores)
	}
	var count int64
	for part := range strings.SplitSeq(value, ",") {
		var first, last int64
		from, to, _ := strings.Cut(part, "-")
		if err := cmp.Or(scaled(from, 1, &first), scaled(cmp.Or(to, from), 1, &last)); err != nil {
			return err
		}
		count += max(last-first+1, 0)
	}
	*cores = count
	return fmt.Errorf("only the number of CPUs is kept, %d; choose the CPUs with --cpu-mask", count)
}

// setAllowance reads a weight such as 50%, or a limit such as 25ms/100ms.
func (s *settings) setAllowance(value string) error {
	l := &s.request.Limits
	if percent, is := strings.CutSuffix(value, "%"); is {
		return scaled(percent, 10.24, &l.CPUUnits)
	}
	var period int64
	quota, of, _ := strings.Cut(strings.ReplaceAll(value, "ms", ""), "/")
	if err := scaled(of, 1, &period); err != nil {
		return err
	}
	return scaled(quota, 1000/float64(period), &l.MilliCPU)
}

// incusSize parses a number of the unit B or bit with a prefix. Unlike in vzcluster, a GB is 1000 MB.
func incusSize[T ~int64](text, unit string, to *T) error {
	m := regexp.MustCompile(`^([0-9.]+) ?(?:(?:([kKMGTP])(i?))?` + unit + `)?$`).FindStringSubmatch(text)
	if m == nil {
		return errors.New("it is not a valid size")
	}
	base := 1000.0
	if m[3] != "" {
		base = 1024
	}
	return scaled(m[1], math.Pow(base, float64(strings.Index(" KMGTP", strings.ToUpper(m[2])))), to)
}

func (s *settings) addIncusDevice(name string, device, config map[string]string) {
	var why error
	switch kind := device["type"]; {
	case kind == "none":
	case kind == "nic":
		s.addIncusNIC(name, device, config)
	case kind == "disk" && device["path"] == "/":
		s.eachProperty(name, device, s.setIncusRoot)
	case kind == "disk" && device["pool"] != "":
		why = errVolume
	case kind == "disk":
		why = errHostDirectory
	case kind == "unix-char", kind == "unix-block":
		why = s.setDevice(cmp.Or(device["source"], device["path"]))
	case kind == "proxy":
		why = errors.New("publish a port on all hosts with 'vzcluster set --publish'")
	default:
		why = errors.New("vzcluster has no such device")
	}
	if why != nil {
		var all []string
		for _, key := range slices.Sorted(maps.Keys(device)) {
			all = append(all, key+"="+device[key])
		}
		s.unmapped("the device "+name+" ("+strings.Join(all, ", ")+")", why.Error())
	}
}

func (s *settings) setIncusRoot(key, value string) error {
	l := &s.request.Limits
	limit := func(rate, operations *int64) error {
		if count, is := strings.CutSuffix(value, "iops"); is {
			return scaled(count, 1, operations)
		}
		return incusSize(value, "B", rate)
	}
	switch key {
	case "type", "path", "pool":
		return nil
	case "size":
		return incusSize(value, "B", &l.Disk)
	case "limits.read":
		return limit(&l.ReadRate, &l.ReadIOPS)
	case "limits.write":
		return limit(&l.WriteRate, &l.WriteIOPS)
	case "limits.max":
		return cmp.Or(limit(&l.ReadRate, &l.ReadIOPS), limit(&l.WriteRate, &l.WriteIOPS))
	}
	return errNoEquivalent
}

func (s *settings) addIncusNIC(name string, device, config map[string]string) {
	l := &s.request.Limits
	n := nic{
		name: cmp.Or(device["name"], config["volatile."+name+".name"], name), dynamic: true,
		link: cmp.Or(device["network"], device["parent"]),
		mac:  cmp.Or(device["hwaddr"], config["volatile."+name+".hwaddr"]),
	}
	s.eachProperty(name, device, func(key, value string) (err error) {
		switch key {
		case "type", "nictype", "name", "network", "parent", "hwaddr":
		case "security.mac_filtering", "security.ipv4_filtering", "security.ipv6_filtering": // always on
		case "vlan":
			return scaled(value, 1, &n.vlan)
		case "ipv4.address", "ipv6.address":
			for address := range strings.SplitSeq(value, ",") {
				if address != "none" {
					err = cmp.Or(err, n.addAddress(strings.TrimSpace(address)))
				}
			}
		case "limits.ingress", "limits.egress", "limits.max":
			if n.name != "eth0" {
				return errOneRate
			}
			if key != "limits.egress" {
				err = incusSize(value, "bit", &l.NetIn)
			}
			if key != "limits.ingress" {
				err = incusSize(value, "bit", &l.NetOut)
			}
		default:
			return errNoEquivalent
		}
		return err
	})
	s.nics = append(s.nics, n)
}
