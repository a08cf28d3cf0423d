package state

import "github.com/vzcluster/vzcluster/cluster"

// ReportRestart records whether the agent of a host is about to restart for an upgrade. Meanwhile no migration, task,
// backup or restore begins that involves the host. Those that have begun continue.
type ReportRestart struct {
	Host    string `json:"host"`
	Pending bool   `json:"pending,omitempty"`
}

func (c ReportRestart) apply(s *State) (any, error) {
	old, err := s.mustHost(c.Host)
	if err != nil {
		return nil, err
	}
	if old.Restarting != c.Pending {
		h := *old
		h.Restarting = c.Pending
		s.putHost(&h)
	}
	return nil, nil
}

// Restarting reports whether the agent of a host is about to restart; see ReportRestart.
func (s *State) Restarting(host string) bool {
	h := s.Host(host)
	return h != nil && h.Restarting
}

// checkNotRestarting fails with ErrLocked, after which schedules and plans try again.
func (s *State) checkNotRestarting(hosts ...string) error {
	for _, host := range hosts {
		if s.Restarting(host) {
			return cluster.Refuse(cluster.ErrLocked, "%s is being upgraded; try again when its agent has restarted, "+
				"or run 'vzcluster upgrade cancel' on %[1]s", host)
		}
	}
	return nil
}
