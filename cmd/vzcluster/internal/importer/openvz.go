package importer

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/vzcluster/vzcluster/cmd/vzcluster/vzctl"
)

// readOpenVZ translates the configuration of an OpenVZ container. The name of its archive, if any, holds the CTID. Only
// a trusted configuration can grant devices of the host.
func readOpenVZ(text, archive string, trusted bool) (*settings, error) {
	r, ignored, err := vzctl.ReadConfig(text)
	if err != nil {
		return nil, fmt.Errorf("invalid OpenVZ configuration: %v", err)
	}
	s := &settings{request: r}
	for _, why := range ignored {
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
	}
	if r.Addresses != nil {
		s.nics = []nic{{addresses: r.Addresses}}
	} else if regexp.MustCompile(`(?m)^NETIF=.*ifname=`).MatchString(text) { // its addresses were set inside
		s.nics = []nic{{dynamic: true}}
	}
	return s, nil
}
