package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

func (c CreateContainer) apply(s *State) (any, error) {
	ct := c.Container
	ct.State = Pending
	if err := s.create(&ct, c.IP, false); err != nil {
		return nil, err
	}
	return &ct, nil
}

func (c CreateContainers) apply(s *State) (any, error) {
	parts := c.Parts
	if len(parts) == 0 {
		parts = slices.Repeat([]int{1}, len(c.Items))
	}
	out, from := make([]Created, len(c.Items)), 0
	for part, n := range parts {
		if n < 1 || n > len(c.Items)-from {
			return nil, Refuse(ErrInvalid, "the part sizes do not match the batch of %d containers", len(c.Items))
		}
		if err := c.createOnce(s, part, from, out[from:from+n]); err != nil {
			return nil, err
		}
		from += n
	}
	if from < len(c.Items) {
		return nil, Refuse(ErrInvalid, "%d of the %d containers of the batch belong to no part", len(c.Items)-from, len(c.Items))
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
			return Refuse(ErrInvalid, "container %d of the batch refers to specification %d, but there are only %d", from+i+1, item.Spec, len(c.Specs))
		}
		ct := c.Specs[item.Spec]
		ct.ID, ct.Name, ct.Host, ct.Placement, ct.Created = item.ID, item.Name, item.Host, item.Why, c.At
		if item.Hostname != "" {
			ct.Hostname = item.Hostname
		}
		ct.State = Pending
		if ct.Desired != WantRunning && !item.Waits {
			ct.State = Stopped
		}
		err := s.create(&ct, item.IP, item.Waits)
		if err == nil && item.Standby != "" {
			_, err = AssignStandby{ID: ct.ID, Host: item.Standby}.apply(s)
		}
		if err == nil && i == len(out)-1 { // other parts of the batch must not fail with this one
			err = s.checkProjects(&before)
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
func (s *State) create(ct *Container, ip string, waits bool) error {
	if ct.Limits.CPUUnits == 0 {
		ct.Limits.CPUUnits = 1024
	}
	if err := errors.Join(ct.Limits.Check(), checkBoot(ct)); err != nil {
		return err
	}
	if err := checkRules(&ct.Rules, ct.Limits); err != nil {
		return err
	}
	if err := s.MountVolumes(ct); err != nil {
		return err
	}
	if err := ct.checkMounts(); err != nil {
		return err
	}
	ct.Features = ct.Features.With(nil)
	if err := ct.Features.check(); err != nil {
		return err
	}
	if err := ct.setDNS(ct.NameServers, ct.SearchDomains); err != nil {
		return err
	}
	if ct.UserData != "" {
		if err := CheckUserData(ct.UserData); err != nil {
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
	if err := ct.Application.check(); err != nil {
		return err
	}
	switch ct.Desired {
	case "":
		ct.Desired = WantStopped
	case WantRunning, WantStopped:
	default:
		return Refuse(ErrInvalid, "the desired state of a new container must be %s or %s, not %q", WantRunning, WantStopped, ct.Desired)
	}
	ct.Detail, ct.Operation, ct.Restarted, ct.Lost, ct.History = "", "", 0, "", nil
	ct.Snapshots, ct.Trashed, ct.HA = nil, time.Time{}, ct.HA.settings()
	ct.HasLayer, ct.AdoptedFrom, ct.TrashedTick, ct.Backup = false, "", 0, BackupStatus{}
	ct.Replaced, ct.Origin, ct.RestoredFrom, ct.DiskFault = false, Origin{}, "", nil
	if err := s.CheckHA(ct); err != nil {
		return err
	}
	if waits {
		ct.Host, ct.Detail, ct.Placement = "", ct.Placement, ""
	} else if err := s.checkFits(ct.Host, ct); err != nil {
		return err
	}
	if err := s.allocate(ct, ip); err != nil {
		return err
	}
	ct.Generation, ct.Epoch = 1, 1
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

func (c PlaceContainer) apply(s *State) (any, error) {
	old, err := s.mustContainer(c.ID)
	if err != nil {
		return nil, err
	}
	if !old.Waiting() {
		return nil, Refuse(ErrStale, "%s is no longer waiting for capacity; it is on %s", old.Ref(), old.Host)
	}
	ct := *old
	if c.Host == "" {
		if ct.Detail = c.Why; ct.Detail == old.Detail {
			return old, nil
		}
		s.putContainer(&ct)
		return &ct, nil
	}
	if err := s.checkFits(c.Host, old); err != nil {
		return nil, err
	}
	ct.Host, ct.Detail, ct.Placement = c.Host, "", c.Why
	if err := s.MountVolumes(&ct); err != nil {
		return nil, err
	}
	if err := cmp.Or(s.CheckHA(&ct), s.assignStandby(&ct, c.Standby)); err != nil {
		return nil, err
	}
	s.assignVolumes(&ct)
	ct.Generation++
	ct.recordEvent(Event{At: c.At, What: EventPlaced, To: c.Host, Why: fmt.Sprintf("it waited: %s", old.Detail)})
	s.putContainer(&ct)
	return &ct, nil
}
