package state

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// CreateContainer creates a container on Container.Host and returns the *Container. ID 0 selects the next free CTID,
// and an empty Name becomes ct<ID>. The state assigns the addresses, UID range, generation and epoch, and each
// MAC address that is not chosen.
//
// IP is "none" or a comma-separated list of "auto" (the default: one address from each pool), "auto4", "auto6",
// "dhcp", and pool addresses with an optional prefix length.
type CreateContainer struct {
	Container cluster.Container `json:"container"`
	IP        string            `json:"ip"`
}

func (c CreateContainer) apply(s *State) (any, error) {
	ct := c.Container
	ct.State = cluster.Pending
	if err := s.create(&ct, c.IP, false); err != nil {
		return nil, err
	}
	return &ct, nil
}

// CreateContainers creates many containers in one log entry and returns one Created per item. Each part succeeds or
// fails as a whole, independently of the others. Names and CTIDs work as in CreateContainer. A container that is
// requested stopped is recorded as stopped, so its host has nothing to do.
type CreateContainers struct {
	Specs []cluster.Container `json:"specs"` // settings shared by items
	Items []NewContainer      `json:"items"`
	Parts []int               `json:"parts,omitempty"` // number of items in each part; empty: one part per item
	At    time.Time           `json:"at"`

	Keys []*cluster.IdempotencyKey `json:"keys,omitempty"` // by part; see CreateOnce
}

func (c CreateContainers) apply(s *State) (any, error) {
	parts := c.Parts
	if len(parts) == 0 {
		parts = slices.Repeat([]int{1}, len(c.Items))
	}
	out := make([]Created, len(c.Items))
	from := 0
	for part, n := range parts {
		if n < 1 || n > len(c.Items)-from {
			return nil, cluster.Refuse(cluster.ErrInvalid, "the part sizes do not match the batch of %d containers",
				len(c.Items))
		}
		if err := c.createOnce(s, part, from, out[from:from+n]); err != nil {
			return nil, err
		}
		from += n
	}
	if from < len(c.Items) {
		return nil, cluster.Refuse(cluster.ErrInvalid, "%d of the %d containers of the batch belong to no part",
			len(c.Items)-from, len(c.Items))
	}
	return out, nil
}

// create creates all containers of one part, or none. Errors of containers go to out; the returned error rejects the
// whole command.
func (c CreateContainers) create(s *State, from int, out []Created) error {
	before := *s
	if len(out) > 1 {
		s.containers.begin()
	}
	for i := range out {
		item := &c.Items[from+i]
		if item.Spec < 0 || item.Spec >= len(c.Specs) {
			return cluster.Refuse(cluster.ErrInvalid,
				"container %d of the batch refers to specification %d, but there are only %d", from+i+1, item.Spec,
				len(c.Specs))
		}
		ct := c.Specs[item.Spec]
		ct.ID = item.ID
		ct.Name = item.Name
		ct.Host = item.Host
		ct.Placement = item.Why
		ct.Created = c.At
		if item.Hostname != "" {
			ct.Hostname = item.Hostname
		}
		ct.State = cluster.Pending
		if ct.Desired != cluster.WantRunning && !item.Waits {
			ct.State = cluster.Stopped
		}
		err := s.create(&ct, item.IP, item.Waits)
		if err == nil && slices.Contains(ct.Features, cluster.FeatureDHCPServer) {
			err = s.CheckDHCPServer(&ct)
		}
		if err == nil && item.Standby != "" {
			_, err = AssignStandby{ID: ct.ID, Host: item.Standby}.apply(s)
		}
		if err == nil && i == len(out)-1 { // other parts of the batch must not fail with this one
			err = s.checkProjects(&before, nil)
		}
		if err != nil {
			*s = before
			for i := range out {
				out[i] = Created{Err: err}
			}
			return nil
		}
		out[i].Container = s.containers.get(ct.ID)
	}
	if len(out) > 1 {
		s.containers.end()
		s.touch()
	}
	return nil
}

// create validates and records a new container. If waits is set, it gets no host.
func (s *State) create(ct *cluster.Container, ip string, waits bool) error {
	if ct.Limits.CPUUnits == 0 {
		ct.Limits.CPUUnits = 1024
	}
	if err := errors.Join(ct.Limits.Check(), cluster.CheckBoot(ct)); err != nil {
		return err
	}
	if err := cluster.CheckRules(&ct.Rules, ct.Limits); err != nil {
		return err
	}
	ct.Storage = cluster.StoredStorage(ct.Storage)
	if err := s.CheckStorage(ct.Project, ct.Storage); err != nil {
		return err
	}
	if err := s.MountVolumes(ct); err != nil {
		return err
	}
	if err := ct.CheckMounts(); err != nil {
		return err
	}
	ct.Features = ct.Features.With(nil)
	if err := ct.Features.Check(); err != nil {
		return err
	}
	if err := cmp.Or(checkDNS(ct), ct.RootLogin.Check()); err != nil {
		return err
	}
	if ct.UserData != "" {
		if err := cluster.CheckUserData(ct.UserData); err != nil {
			return err
		}
	}
	if err := s.chooseID(ct); err != nil {
		return err
	}
	if err := s.nameContainer(ct); err != nil {
		return err
	}
	if err := s.resolveTemplate(ct); err != nil {
		return err
	}
	if err := ct.Application.Check(); err != nil {
		return err
	}
	switch ct.Desired {
	case "":
		ct.Desired = cluster.WantStopped
	case cluster.WantStopped:
	case cluster.WantRunning:
		if err := s.checkMayRun(ct); err != nil {
			return err
		}
	default:
		return cluster.Refuse(cluster.ErrInvalid, "the desired state of a new container must be %s or %s, not %q",
			cluster.WantRunning, cluster.WantStopped, ct.Desired)
	}
	if ct.Expires.HasPassed(ct.Created) { // as in an old backup
		ct.Expires = ""
	}
	ct.Detail = ""
	ct.Operation = ""
	ct.Restarted = 0
	ct.Lost = ""
	ct.History = nil
	ct.Snapshots = nil
	ct.Trashed = time.Time{}
	ct.HA = cluster.HA{}
	ct.DHCPLeases = nil
	ct.HasLayer = false
	ct.AdoptedFrom = ""
	ct.TrashedTick = 0
	ct.Backup = cluster.BackupStatus{}
	ct.Demand = cluster.Demand{}
	ct.ReservedDemand = cluster.Demand{}
	ct.Replaced = false
	ct.Origin = cluster.Origin{}
	ct.RestoredFrom = ""
	ct.DropsVolumes = false
	ct.DiskFault = nil
	ct.NextRootLogin = cluster.RootLogin{}
	ct.Held = ""
	if err := s.CheckHA(ct); err != nil {
		return err
	}
	if waits {
		ct.Host = ""
		ct.Detail = ct.Placement
		ct.Placement = ""
	} else if err := s.checkFits(ct.Host, ct); err != nil {
		return err
	}
	if err := s.allocate(ct, ip); err != nil {
		return err
	}
	ct.Generation = 1
	ct.Epoch = 1
	if ct.ID <= s.highID {
		// The CTID may have been used before; a leftover copy must not look newer than the new container.
		ct.Generation = s.generation + 1
	}
	ct.Labels = maps.Clone(ct.Labels)
	maps.DeleteFunc(ct.Labels, func(_, v string) bool { return v == "" })
	s.highID = max(s.highID, ct.ID)
	s.assignVolumes(ct)
	s.putContainer(ct)
	return nil
}

// PlaceContainer assigns a host to a waiting container and returns the *Container. Without Host, it only updates the
// reason for waiting. It fails with ErrStale if the container is not waiting, and with ErrNoFit if it does not fit.
type PlaceContainer struct {
	ID      int       `json:"id"`
	Host    string    `json:"host"`
	Standby string    `json:"standby,omitempty"` // of a highly available container
	Why     string    `json:"why"`
	At      time.Time `json:"at"`
}

func (c PlaceContainer) apply(s *State) (any, error) {
	old, err := s.mustContainer(c.ID)
	if err != nil {
		return nil, err
	}
	if !old.Waiting() {
		return nil, cluster.Refuse(cluster.ErrStale, "%s is no longer waiting for capacity; it is on %s", old.Ref(),
			old.Host)
	}
	ct := *old
	if c.Host == "" {
		ct.Detail = c.Why
		if ct.Detail == old.Detail {
			return old, nil
		}
		s.putContainer(&ct)
		return &ct, nil
	}
	if err := s.checkFits(c.Host, old); err != nil {
		return nil, err
	}
	ct.Host = c.Host
	ct.Detail = ""
	ct.Placement = c.Why
	if err := s.MountVolumes(&ct); err != nil {
		return nil, err
	}
	if err := s.CheckHA(&ct); err != nil {
		return nil, err
	}
	if err := s.assignStandby(&ct, c.Standby); err != nil {
		return nil, err
	}

	s.assignVolumes(&ct)
	ct.Generation++
	recordEvent(&ct, cluster.Event{
		At: c.At, What: cluster.EventPlaced, To: c.Host, Why: fmt.Sprintf("it waited: %s", old.Detail),
	})
	s.putContainer(&ct)
	return &ct, nil
}
