package importer

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// notMapped starts a note about a setting or data that the new container does not have.
const notMapped = "not mapped: "

// Why settings are not mapped.
var (
	errNoEquivalent  = errors.New("vzcluster has no such setting")
	errPrivileged    = errors.New("every container is unprivileged")
	errOneRate       = errors.New("only the bandwidth limit of the first interface is kept")
	errFirewall      = errors.New("all traffic is allowed; set rules with 'vzcluster firewall'")
	errDynamicIPv6   = errors.New("IPv6 needs an address pool; add an address with 'vzcluster set --ip-add auto6'")
	errHostDirectory = errors.New(
		"its data is not in the archive; mount a directory of a host with 'vzcluster set --bind'",
	)
	errVolume = errors.New(
		"its data is not in the archive; create a volume with 'vzcluster volume create', and copy the data",
	)
)

// settings is the configuration of a container, translated from another system.
type settings struct {
	request api.CreateRequest // without networks and addresses until connect is called
	oldID   int               // its CTID, if that is valid here
	nics    []nic
	notes   []string
}

func newSettings() *settings {
	return &settings{
		request: api.CreateRequest{Spec: cluster.Spec{
			Limits: cluster.Limits{CPUUnits: setting.Defaults().Limits.CPUUnits}, Labels: map[string]string{},
		}},
	}
}

func (s *settings) notef(format string, args ...any) {
	s.notes = append(s.notes, fmt.Sprintf(format, args...))
}

func (s *settings) unmapped(setting, why string) { s.notef("%s%s: %s", notMapped, setting, why) }

// try maps one setting. If that fails or makes the limits invalid, it restores the limits and records why.
func (s *settings) try(key, value string, set func() error) {
	before := s.request.Limits
	err := set()
	if err == nil {
		checked := s.request.Limits
		checked.RAM = cmp.Or(checked.RAM, math.MaxInt64)
		err = checked.Check()
	}
	if err == nil {
		return
	}
	s.request.Limits = before
	if secret := regexp.MustCompile(`^(env|.*environment|.*-data$|user\.|.*credential)`); secret.MatchString(key) ||
		strings.Contains(value, "\n") {
		s.unmapped(key, err.Error())
	} else {
		s.unmapped(key+"="+value, err.Error())
	}
}

// setName gives the container its old name, or the most similar one that is valid.
func (s *settings) setName(old string) {
	name := strings.Trim(regexp.MustCompile(`[^a-z0-9.-]+`).ReplaceAllString(strings.ToLower(old), "-"), "-.")
	if cluster.CheckName("container", name) != nil {
		name = ""
	}
	s.request.Name = name
	if name != old {
		s.unmapped("the name "+old, "it is not valid here, so the name is "+cmp.Or(name, "made from the CTID"))
	}
}

// setHostname sets the host name, and names the container after its first part.
func (s *settings) setHostname(hostname string) error {
	hostname = strings.TrimSuffix(hostname, ".")
	first, _, _ := strings.Cut(hostname, ".")
	s.setName(strings.ToLower(first))
	if err := cluster.CheckHostname(hostname); err != nil {
		return err
	}
	s.request.Hostname = hostname
	return nil
}

// dropInvalidDNS gives up the name servers and search domains that the cluster would refuse.
func (s *settings) dropInvalidDNS() {
	var kept cluster.Container
	keep := func(what string, old []string, list *[]string) []string {
		for _, word := range old {
			if word == cluster.DefaultDNS { // OpenVZ's "inherit"
				continue
			}
			before := *list
			*list = append(before, strings.TrimSuffix(strings.ToLower(word), "."))
			if err := kept.CheckDNS(); err != nil {
				s.unmapped(what+" "+word, err.Error())
				*list = before
			}
		}
		return *list
	}
	s.request.NameServers = keep("the name server", s.request.NameServers, &kept.NameServers)
	s.request.SearchDomains = keep("the search domain", s.request.SearchDomains, &kept.SearchDomains)
}

func (s *settings) setOldID(text string) {
	if id, err := strconv.Atoi(text); err == nil && id >= cluster.FirstCTID {
		s.oldID = id
	} else if err == nil {
		s.unmapped("CTID "+text, fmt.Sprintf("CTIDs start at %d", cluster.FirstCTID))
	}
}

func (s *settings) setFeature(name string, on bool) {
	s.request.Features = s.request.Features.With(map[string]bool{name: on})
}

// setDevice maps the devices that are features. An archive never grants another device of the host.
func (s *settings) setDevice(file string) error {
	feature, known := map[string]string{"/dev/net/tun": cluster.FeatureTUN, "/dev/fuse": cluster.FeatureFUSE}[file]
	if !known {
		return errors.New("an administrator can grant a device of the host with 'vzcluster set --feature'")
	}
	s.setFeature(feature, true)
	return nil
}

func (s *settings) checkArchitecture(architecture string) {
	if warning := template.ArchitectureWarning(architecture); warning != "" {
		s.notef("%s", warning)
	}
}

func isTrue(value string) bool {
	return slices.Contains([]string{"1", "true", "yes", "on"}, strings.ToLower(value))
}

func onBoot(starts bool) cluster.OnBoot {
	if starts {
		return cluster.BootYes
	}
	return cluster.BootNo
}

// scaled parses a number that is not negative, and stores its product with unit.
func scaled[T ~int64 | ~int](text string, unit float64, to *T) error {
	f, err := strconv.ParseFloat(text, 64)
	inRange := f >= 0 && f*unit < 1<<60 // false for NaN
	if err != nil || !inRange {
		return errors.New("it is not a valid number")
	}
	*to = T(math.Round(f * unit))
	return nil
}

// completeLimits gives defaults to the limits that are zero and not chosen by a flag. If mayGrow is set, it enlarges a
// disk that is too small for the files.
func (s *settings) completeLimits(d *dump, mayGrow bool, chosen func(flag string) bool) {
	const gib, perInode = 1 << 30, 8 << 10
	l := &s.request.Limits
	usual := setting.Defaults().Limits
	need := max(d.bytes+d.bytes/8+(64<<20), d.entries*perInode*9/8)
	ample := max(usual.Disk, (need+need/2+gib-1)/gib*gib)
	tooSmall := l.Disk > 0 && l.Disk < need
	if mayGrow && tooSmall && !chosen("disk") {
		s.unmapped("the disk size "+cluster.Bytes(l.Disk),
			"it is too small for the files, so the size is "+cluster.Bytes(ample))
		l.Disk = ample
	}
	// A default of the project replaces neither a limit of the source, nor a disk that was sized for the files.
	kept := setting.Patch(cluster.ValuesOf(*l))
	kept["disk"] = cmp.Or(l.Disk, ample)
	for _, key := range kept.UsualLimits() {
		switch key {
		case "ram", "cpus", "disk", "pids":
			s.request.Chosen = append(s.request.Chosen, key)
		}
	}
	var given []string
	for _, limit := range []struct {
		flag   string
		value  *int64
		usual  int64
		format func(int64) string
	}{
		{"ram", &l.RAM, max(usual.RAM, l.SoftRAM), cluster.Bytes},
		{"cpus", (*int64)(&l.MilliCPU), max(int64(usual.MilliCPU), l.CPUCount*1000), cluster.Cores},
		{"disk", &l.Disk, ample, cluster.Bytes},
		{"pids", &l.PIDs, usual.PIDs, func(n int64) string { return strconv.FormatInt(n, 10) }},
	} {
		if *limit.value == 0 && !chosen(limit.flag) {
			*limit.value = limit.usual
			given = append(given, limit.flag+" "+limit.format(limit.usual))
		}
	}
	if len(given) > 0 {
		s.notef("limits that it did not have before: %s; change them with 'vzcluster set'", strings.Join(given, ", "))
	}
}

// dropUnfitDiskLimits gives up the old limits that do not suit the files or the final size of the disk.
func (s *settings) dropUnfitDiskLimits(d *dump, old cluster.Limits) {
	l := &s.request.Limits
	aboveSize := l.Disk > 0 && l.SoftDisk > l.Disk
	if aboveSize && l.SoftDisk == old.SoftDisk {
		s.unmapped("the soft disk limit "+cluster.Bytes(l.SoftDisk), "it is above the size of the disk")
		l.SoftDisk = 0
	}
	if l.Files == 0 || l.Files != old.Files {
		return
	}
	alone := setting.Defaults().Limits
	alone.Disk = l.Disk
	alone.Files = l.Files
	err := alone.Check()
	if l.Files < d.entries+d.entries/8 { // ploop does not enforce DISKINODES
		err = errors.New("it is too low for the files")
	}
	if err != nil {
		s.unmapped(fmt.Sprintf("the limit of %d inodes", l.Files), err.Error())
		l.Files = 0
		l.SoftFiles = 0
	}
}
