package importer

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cmd/vzcluster/vzctl"
)

// readOpenVZ translates the configuration of an OpenVZ container. The name of its archive, if any, holds the CTID. Only
// a trusted configuration can grant devices of the host.
func readOpenVZ(text, archive string, trusted bool) (*settings, error) {
	config, err := vzctl.ReadConfig(text, "VEID", "NETIF", "RATE", "RATEBOUND", "DISK", "BINDMOUNT")
	if err != nil {
		return nil, fmt.Errorf("invalid OpenVZ configuration: %v", err)
	}
	r := config.Request
	s := &settings{request: r}
	for _, why := range config.Ignored {
		s.notef("%s%s", notMapped, why)
	}
	s.request.Hostname = ""
	if r.Hostname != "" {
		s.try("HOSTNAME", r.Hostname, func() error { return s.setHostname(r.Hostname) })
	}
	if r.Name != "" {
		s.setName(r.Name)
	}
	for _, feature := range r.Features {
		if strings.HasPrefix(feature, "/") && !trusted {
			s.setFeature(feature, false)
			s.try("DEVNODES", feature, func() error { return s.setDevice(feature) })
		}
	}
	if m := regexp.MustCompile(`^vzdump-(?:openvz-)?(\d+)[-.]`).FindStringSubmatch(filepath.Base(archive)); m != nil {
		s.setOldID(m[1])
	} else {
		s.setOldID(config.Raw["VEID"])
	}
	if r.Addresses != nil {
		s.nics = []nic{{addresses: r.Addresses}}
	}
	for device := range strings.SplitSeq(config.Raw["NETIF"], ";") {
		if device != "" {
			s.addOpenVZNIC(device)
		}
	}
	if rate := config.Raw["RATE"]; rate != "" {
		s.try("RATE", rate, func() error { return s.setOpenVZRate(rate, isTrue(config.Raw["RATEBOUND"])) })
	}
	s.noteOpenVZMounts(config.Raw["DISK"], config.Raw["BINDMOUNT"])
	return s, nil
}

// addOpenVZNIC translates one interface of NETIF. Before OpenVZ 7, its addresses were set inside the container.
func (s *settings) addOpenVZNIC(text string) {
	n := nic{dynamic: true}
	var addresses []string
	for part := range strings.SplitSeq(text, ",") {
		key, value, hasKey := strings.Cut(strings.TrimSpace(part), "=")
		if !hasKey { // commas also separate the addresses of ip6
			value = key
			key = "ip6"
		}
		if value == "" {
			continue
		}
		switch key {
		case "host_ifname", "host_mac", "type", "vport", "ifaceid", "configure": // they describe the old host
		case "ifname":
			n.name = value
		case "mac":
			n.mac = regexp.MustCompile(`^(..)(..)(..)(..)(..)(..)$`).ReplaceAllString(value, "$1:$2:$3:$4:$5:$6")
		case "bridge", "network":
			s.setOpenVZBridge(&n, value)
		case "gw", "gw6":
			n.gateways = append(n.gateways, value)
		case "ip":
			addresses = append(addresses, strings.Fields(strings.ReplaceAll(value, ":", " "))...)
		case "ip6":
			addresses = append(addresses, value)
		case "dhcp":
			n.dhcp = isTrue(value)
		case "dhcp6":
			if isTrue(value) {
				s.unmapped("NETIF "+part, errDynamicIPv6.Error())
			}
		case "mac_filter", "ip_filter":
			if !isTrue(value) {
				s.unmapped("NETIF "+part, "the container can send only from its own addresses")
			}
		default:
			s.unmapped("NETIF "+part, errNoEquivalent.Error())
		}
	}
	for _, old := range addresses {
		s.try("NETIF ip", old, func() error {
			address, err := vzctl.ParseAddress(old)
			if address == "" {
				return err
			}
			return n.addAddress(address)
		})
	}
	s.nics = append(s.nics, n)
}

// setOpenVZBridge records the bridge of an interface. Proxmox VE 3 appends the VLAN, and f for its firewall.
func (s *settings) setOpenVZBridge(n *nic, bridge string) {
	m := regexp.MustCompile(`^(vmbr\d+)(?:v(\d{1,4}))?(f?)$`).FindStringSubmatch(bridge)
	if m == nil {
		n.link = bridge
		return
	}
	n.link = m[1]
	n.vlan, _ = strconv.Atoi(m[2]) // an omitted one is 0
	if m[3] != "" {
		s.unmapped("the firewall of "+bridge, errFirewall.Error())
	}
}

// setOpenVZRate translates a list of DEVICE:CLASS:KBITS. Class 1 has all traffic that no other class has.
func (s *settings) setOpenVZRate(rates string, bound bool) error {
	if !bound {
		return errors.New("without RATEBOUND it is no limit; set one with 'vzcluster set --net-out'")
	}
	m := regexp.MustCompile(`^[^:]+:1:(\d+)$`).FindStringSubmatch(rates)
	if m == nil {
		return errors.New("there are no traffic classes; set one limit with 'vzcluster set --net-out'")
	}
	return scaled(m[1], 1000, &s.request.Limits.NetOut)
}

// noteOpenVZMounts lists the data that is outside the container's root disk.
func (s *settings) noteOpenVZMounts(disks, binds string) {
	for disk := range strings.SplitSeq(disks, ";") {
		if all := properties(disk, ""); disk != "" && all["mnt"] != "/" {
			s.unmapped("DISK "+cmp.Or(all["mnt"], all["image"], all["device"]),
				"only the files that the source has are imported; check for those of this disk, "+
					"and copy them to a volume if they are missing")
		}
	}
	for bind := range strings.FieldsSeq(binds) {
		s.unmapped("BINDMOUNT="+bind, errHostDirectory.Error())
	}
}
