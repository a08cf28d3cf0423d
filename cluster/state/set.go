package state

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// SetContainer atomically changes a container's spec and returns the *Container. It fails with ErrNoFit if the new
// limits or rules do not allow the container on its host.
type SetContainer struct {
	ID int `json:"id"`
	// Values replaces fields of the spec, except the template, the network and those that the fields below change.
	Values  cluster.Values `json:"values,omitempty"`
	Standby *string        `json:"standby,omitempty"` // replaces the standby, as AssignStandby does

	Labels map[string]string `json:"labels,omitempty"`    // merged; an empty value removes one
	Env    map[string]string `json:"env,omitempty"`       // merged
	EnvDel []string          `json:"unset_env,omitempty"` // names; applied before Env

	MAC *string `json:"mac,omitempty"` // of eth0; empty: an assigned one

	// replaces the addresses of eth0, as in CreateContainer; auto keeps current ones
	IP    *string  `json:"ip,omitempty"`
	IPAdd []string `json:"ip_add,omitempty"` // additional addresses
	IPDel []string `json:"ip_del,omitempty"` // applied before IPAdd

	NICDel []string `json:"nic_del,omitempty"` // names; applied before NICAdd
	// Addresses holds values as in IP; index 0 selects a free one
	NICAdd    []cluster.NIC           `json:"nic_add,omitempty"`
	Unpublish []cluster.PublishedPort `json:"unpublish,omitempty"`
	Publish   []cluster.PublishedPort `json:"publish,omitempty"`

	Features map[string]bool `json:"features,omitempty"`  // merged; false disables one
	MountDel []string        `json:"mount_del,omitempty"` // container paths; applied before MountAdd
	MountAdd []cluster.Mount `json:"mount_add,omitempty"`
	Scripts  cluster.Scripts `json:"scripts,omitempty"` // merged; an empty text removes one

	// Rollback marks the undoing of a change that the host rejected. No quota refuses it.
	Rollback bool `json:"rollback,omitempty"`
}

func (c SetContainer) apply(s *State) (any, error) {
	old, err := s.unlocked(c.ID)
	if err != nil {
		return nil, err
	}
	if old.Desired == cluster.WantDestroyed {
		return nil, cluster.Refuse(cluster.ErrConflict, "%s is being destroyed; it can no longer be changed", old.Ref())
	}
	if old.InTrash() {
		return nil, errInTrash(old)
	}
	ct := *old
	if err := c.setValues(s, old, &ct); err != nil {
		return nil, err
	}
	if err := c.setMounts(s, &ct); err != nil {
		return nil, err
	}
	if ct.Limits != old.Limits || !ct.Rules.Equal(old.Rules) || len(c.MountAdd) > 0 {
		if err := s.checkChange(old, &ct); err != nil {
			return nil, err
		}
	}
	if err := c.setNetwork(s, &ct); err != nil {
		return nil, err
	}
	if err := s.setExceptions(old, &ct); err != nil {
		return nil, err
	}
	if c.Features[cluster.FeatureDHCPServer] && !slices.Contains(old.Features, cluster.FeatureDHCPServer) {
		if err := s.CheckDHCPServer(&ct); err != nil {
			return nil, err
		}
	}
	ct.Scripts = old.Scripts.With(c.Scripts)
	if err := errors.Join(c.setFeatures(&ct), ct.Scripts.Check()); err != nil {
		return nil, err
	}
	ct.Env = maps.Clone(old.Env)
	maps.DeleteFunc(ct.Env, func(name, _ string) bool { return slices.Contains(c.EnvDel, name) })
	ct.Env = cluster.MergeEnv(ct.Env, c.Env)
	if !ct.Application.Equal(old.Application) {
		if err := s.CheckApplication(&ct, old.Application); err != nil {
			return nil, err
		}
	}
	ct.Labels = cluster.MergeLabels(old.Labels, c.Labels)
	if err := c.setHA(s, old, &ct); err != nil {
		return nil, err
	}
	if ct.HA == old.HA && maps.Equal(ct.Scripts, old.Scripts) && len(old.Changes(&ct.Spec)) == 0 {
		return old, nil
	}
	s.putContainer(&ct)
	return &ct, nil
}

// EditedKeys returns the keys of the fields of a spec that SetContainer.Values cannot replace.
func EditedKeys() []string {
	return []string{
		"template", "network", "labels", "env", "mac", "addresses", "dhcp", "nic", "publish", "feature", "mounts",
		"storage",
	}
}

// setValues replaces fields of the spec, and checks those that depend on no others.
func (c SetContainer) setValues(s *State, old, ct *cluster.Container) error {
	for _, key := range EditedKeys() {
		if _, ok := c.Values[key]; ok {
			return cluster.Refuse(cluster.ErrInvalid, "the setting %s of %s cannot be replaced", key, old.Ref())
		}
	}
	spec, err := old.With(c.Values)
	if err != nil {
		return err
	}
	if c.Rollback { // a maximum may have been lowered meanwhile
		spec.Limits = s.RulesOf(ct.Project).Throttle(spec.Limits)
	}
	if spec.Limits != old.Limits {
		setLimits(ct, spec.Limits, c.Rollback)
	}
	ct.Spec = spec
	if err := cluster.CheckBoot(ct); err != nil {
		return err
	}
	if ct.Disabled && !old.Disabled && old.Desired != cluster.WantStopped {
		return cluster.Refuse(cluster.ErrConflict,
			"cannot disable %s while its desired state is %s; stop it first with 'vzcluster stop %s'", old.Ref(),
			old.Desired, old.Key())
	}
	if ct.Name != old.Name {
		if err := s.checkContainerName(ct); err != nil {
			return err
		}
	}
	if ct.Hostname != old.Hostname {
		return cluster.CheckHostname(ct.Hostname)
	}
	return nil
}

// checkChange checks that the host has capacity for increased limits and satisfies new rules. Shrinking always
// succeeds, even on an overcommitted host.
func (s *State) checkChange(old, ct *cluster.Container) error {
	if err := ct.Limits.Check(); err != nil {
		return err
	}
	if err := cluster.CheckRules(&ct.Rules, ct.Limits); err != nil {
		return err
	}
	if err := ct.CheckMounts(); err != nil {
		return err
	}
	pinned := ct.Rules.Pinned
	if err := s.MountVolumes(ct); err != nil { // a waiting container could be pinned to a host without its volume
		return err
	}
	if ct.Rules.Pinned != pinned {
		return cluster.Refuse(cluster.ErrConflict,
			"%s must stay on %s, because it shares a volume with other containers; unbind the volume first", ct.Ref(),
			ct.Rules.Pinned)
	}
	if old.Waiting() {
		return nil // capacity is checked when it is placed
	}
	more := ct.Need().Sub(old.Need()).Positive()
	if why := s.hosts[ct.Host].StorageViolation(more.Pools); why != "" {
		return cluster.Refuse(cluster.ErrNoFit, "cannot change the disks of %s on host %q: %s; migrate it first",
			ct.Ref(), ct.Host, why)
	}
	if free := s.Free(ct.Host).Positive(); !free.Fits(more) {
		return cluster.Refuse(cluster.ErrNoFit,
			"host %q lacks capacity to raise the limits of %s: %s; choose lower limits or migrate it first",
			ct.Host, ct.Ref(), free.Lacks(more))
	}
	h := s.hosts[ct.Host]
	if h == nil || ct.Rules.Equal(old.Rules) {
		return nil
	}
	why := ct.Rules.HostViolation(h)
	if why == "" {
		why = ct.Rules.GroupViolation(s.groupTallies(ct, h))
	}
	if why != "" {
		return cluster.Refuse(cluster.ErrNoFit,
			"%s is on host %q, which its new rules do not allow: %s; migrate it first or choose other rules", ct.Ref(),
			ct.Host, why)
	}
	return nil
}

// checkDNS normalizes and validates the name servers and search domains.
func checkDNS(c *cluster.Container) error {
	c.NameServers = ownDNS(c.NameServers)
	c.SearchDomains = ownDNS(c.SearchDomains)
	return c.CheckDNS()
}

// ownDNS returns a copy of words, or nil if they select the default.
func ownDNS(words []string) []string {
	if len(words) == 0 || slices.Equal(words, []string{cluster.DefaultDNS}) {
		return nil
	}
	return slices.Clone(words)
}

// setFeatures changes a container's features. All but FeatureDHCPServer apply from its next start on.
func (c SetContainer) setFeatures(ct *cluster.Container) error {
	old := ct.Features
	ct.Features = old.With(c.Features)
	// Only nesting affects saved memory.
	if slices.Contains(old, cluster.FeatureNesting) != slices.Contains(ct.Features, cluster.FeatureNesting) {
		if err := checkNoSavedMemory(ct, "features"); err != nil {
			return err
		}
	}
	return ct.Features.Check()
}

// setMounts changes a container's mounts, but not those of its processes; see BeginMount.
// A host-local directory pins the container.
func (c SetContainer) setMounts(s *State, ct *cluster.Container) error {
	if len(c.MountAdd)+len(c.MountDel) == 0 {
		return nil
	}
	if err := checkNoSavedMemory(ct, "mounts"); err != nil {
		return err
	}
	ct.Mounts = slices.Clone(ct.Mounts)
	for _, path := range c.MountDel {
		i := slices.IndexFunc(ct.Mounts, func(m cluster.Mount) bool { return m.Path == path })
		if i < 0 {
			return errNotMounted(ct, path)
		}
		// It can write until it stops, so no other writer may be added.
		if m := ct.Mounts[i]; m.Volume != "" && !m.ReadOnly && !isQuiescent(ct) {
			return cluster.Refuse(cluster.ErrConflict,
				"%s may write to volume %s until it is stopped; stop it before you unbind the volume", ct.Ref(),
				m.Volume)
		}
		ct.Mounts = slices.Delete(ct.Mounts, i, i+1)
	}
	ct.Mounts = append(ct.Mounts, c.MountAdd...)
	if len(ct.Mounts) == 0 {
		ct.Mounts = nil
	}
	if err := s.MountVolumes(ct); err != nil {
		return err
	}
	if ct.LocalMount() != nil && ct.Rules.Pinned == "" {
		ct.Rules.Pinned = ct.Host
	}
	s.assignVolumes(ct)
	return ct.CheckMounts()
}

// checkNoSavedMemory fails if the container has saved memory, which depends on the settings named by what.
func checkNoSavedMemory(c *cluster.Container, what string) error {
	if c.State == cluster.Suspended || c.State == cluster.Sleeping || c.Desired == cluster.WantSuspended {
		return cluster.Refuse(cluster.ErrConflict,
			"the %s of %s cannot be changed while it is suspended: its saved memory depends on them; resume it first",
			what, c.Ref())
	}
	if i := slices.IndexFunc(c.Snapshots, func(s cluster.Snapshot) bool { return s.Memory }); i >= 0 {
		return cluster.Refuse(cluster.ErrConflict,
			"the %s of %s cannot be changed: the memory in its snapshot %q depends on them; delete the snapshot first",
			what, c.Ref(), c.Snapshots[i].Name)
	}
	return nil
}

// setNetwork applies the command's changes to interfaces, DNS, firewall and published ports.
func (c SetContainer) setNetwork(s *State, ct *cluster.Container) (err error) {
	if ct.Firewall != nil {
		if err := ct.Firewall.Check(); err != nil {
			return err
		}
	}
	if ct.Firewall.Empty() {
		ct.Firewall = nil
	}
	if err := c.setAddresses(s, ct); err != nil {
		return err
	}
	if err := checkDNS(ct); err != nil {
		return err
	}
	if err := c.setNICs(s, ct); err != nil {
		return err
	}
	return c.setPorts(s, ct)
}

// setAddresses applies the command's changes to the addresses of eth0.
func (c SetContainer) setAddresses(s *State, ct *cluster.Container) (err error) {
	n := ct.AllNICs()[0]
	if c.IP == nil && len(c.IPAdd)+len(c.IPDel) == 0 {
		return nil
	}
	if c.IP != nil {
		if n, err = s.requestAddresses(&cluster.Container{Spec: cluster.Spec{NICs: ct.NICs}}, n, *c.IP); err != nil {
			return err
		}
	}
	if n.DHCP && slices.ContainsFunc(c.IPDel, func(a string) bool { return strings.Contains(a, ".") }) {
		return cluster.Refuse(cluster.ErrInvalid,
			"eth0 of %s gets its IPv4 address by DHCP; replace that with --ip none or --ip auto", ct.Ref())
	}
	if n.Addresses, err = dropAddresses(ct, n.StaticAddresses(), c.IPDel); err != nil {
		return err
	}
	if len(c.IPAdd) > 0 {
		if n.Addresses, err = s.addAddresses(n.Network, n.Addresses, c.IPAdd); err != nil {
			return err
		}
	}
	ct.PutNIC(n)
	return s.checkDHCP(n)
}

func (c SetContainer) setNICs(s *State, ct *cluster.Container) error {
	ct.NICs = slices.Clone(ct.NICs)
	for _, name := range c.NICDel {
		i := slices.IndexFunc(ct.NICs, func(n cluster.NIC) bool { return n.Name == name })
		if i < 0 {
			return cluster.Refuse(cluster.ErrInvalid,
				"%s has no additional network interface %q, and eth0 cannot be removed; "+
					"'vzcluster show %s' lists its interfaces", ct.Ref(), name, ct.Key())
		}
		ct.NICs = slices.Delete(ct.NICs, i, i+1)
	}
	former := c.NICAdd
	if c.MAC != nil {
		if err := s.setMAC(ct, *c.MAC); err != nil {
			return err
		}
		former = append(slices.Clip(former), cluster.NIC{Name: "eth0", MAC: *c.MAC})
	}
	for _, n := range c.NICAdd {
		if err := s.addNIC(ct, n); err != nil {
			return err
		}
	}
	if c.Rollback {
		s.reclaimMACs(ct, former)
	}
	return nil
}

// setHA is the last step of SetContainer, because high availability depends on the other settings.
func (c SetContainer) setHA(s *State, old, ct *cluster.Container) error {
	if err := s.CheckHA(ct); err != nil {
		return err
	}
	for _, m := range old.Mounts {
		unbindsShared := m.SharedWritable() && !slices.Contains(ct.Mounts, m)
		if ct.HighlyAvailable() && unbindsShared && !isQuiescent(ct) {
			return cluster.Refuse(cluster.ErrConflict,
				"%s may write to the shared mount %s until it is stopped, and a failover must know that; "+
					"stop it before you unbind the mount", ct.Ref(), m.Path)
		}
	}
	if c.Standby != nil {
		if err := s.assignStandby(ct, *c.Standby); err != nil {
			return err
		}
	}
	return s.checkStandbyChange(old, ct)
}
