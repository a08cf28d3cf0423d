package store

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// certificateWarning is how long before its expiry the installed certificate is reported. Automatic renewals usually
// come 30 days before it.
const certificateWarning = 21 * 24 * time.Hour

// Date returns the time for a date that is stored, in UTC. It does not follow a clock that has left the other hosts'.
func (s *Store) Date() time.Time { return s.Clock.Read().Now.UTC() }

// DateWarnings describes the wrong clocks of hosts, and an installed certificate that expires.
func (s *Store) DateWarnings() (found []api.Finding) {
	date := s.Clock.Read()
	impact := "the times that it reports are wrong"
	if _, leads := s.Leader(); leads && !date.Trusted {
		impact = "no container, snapshot, backup or trash entry expires"
	}
	wrong := s.Clock.Wrong()
	for _, host := range slices.Sorted(maps.Keys(wrong)) {
		shows := wrong[host].UTC().Format(time.RFC3339)
		found = append(found, api.Finding{
			Name: "clock", Warning: true, Impact: impact, Remedy: "check it with 'timedatectl'",
			Found: fmt.Sprintf("the clock of %s shows %s, and no majority of the hosts agrees", host, shows),
		})
	}

	installed, none := trust.Describe(s.State().Trust().InstalledCert)
	if none == nil && installed.Expires.Sub(date.Now) < certificateWarning {
		found = append(found, api.Finding{
			Name: "installed certificate", Warning: true, Impact: "browsers and clients refuse it after that",
			Found:  "the installed certificate is valid only until " + installed.Expires.UTC().Format(time.RFC3339),
			Remedy: "replace it with 'vzcluster cert install'",
		})
	}
	return found
}
