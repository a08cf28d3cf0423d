package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Adopter names the container or volume that was adopted from an orphan, or returns "".
func (s *State) Adopter(o *cluster.Orphan) string {
	for _, c := range s.On(o.Host) {
		if c.AdoptedFrom == o.ID {
			return "container " + c.Ref()
		}
	}
	for _, v := range s.volumes {
		if v.AdoptedFrom == o.ID && v.Host == o.Host {
			return "volume " + v.Name
		}
	}
	return ""
}

// adopter holds one AdoptOrphan while it is applied.
type adopter struct {
	AdoptOrphan
	s      *State
	result cluster.Adoption
}

// AdoptOrphan creates a container or volume from an orphan, on the orphan's host, and returns the *Adoption. A
// container is stopped, or suspended if the orphan was. It keeps its CTID, user IDs, addresses and ports where they are
// available. The command fails with ErrConflict if a name is taken or saved memory could not be restored, ErrNotFound
// if a template, network or volume is missing, and ErrNoFit if the host lacks capacity.
type AdoptOrphan struct {
	Orphan  cluster.Orphan   `json:"orphan"`
	Volumes []cluster.Orphan `json:"volumes,omitempty"` // orphaned volumes of the same host that the container mounts
	Present []string         `json:"present,omitempty"` // digests of the orphan's templates that its host has
	At      time.Time        `json:"at"`
	cluster.AdoptOptions
}

func (c AdoptOrphan) apply(s *State) (any, error) {
	if _, err := s.mustHost(c.Orphan.Host); err != nil {
		return nil, err
	}
	if by := s.Adopter(&c.Orphan); by != "" {
		return nil, cluster.Refuse(cluster.ErrConflict, "orphan %s was already adopted as %s", c.Orphan.ID, by)
	}
	if p := c.Orphan.Project(); s.Project(p) == nil {
		return nil, cluster.Refuse(cluster.ErrNotFound,
			"orphan %s belongs to project %s, which does not exist; run 'vzcluster project create %[2]s' first",
			c.Orphan.ID, p)
	}
	a := &adopter{AdoptOrphan: c, s: s}
	var err error
	switch {
	case !c.Orphan.IsVolume():
		err = a.container()
	case c.ID != 0, c.Template != "", len(c.Unbind) > 0, c.DiscardMemory:
		err = cluster.Refuse(cluster.ErrInvalid, "orphan %s is a volume; only its name can be chosen", c.Orphan.ID)
	default:
		_, err = a.volume(&c.Orphan, cmp.Or(c.Name, a.volumeName(&c.Orphan, c.Orphan.Name)))
	}
	if err != nil {
		return nil, err
	}
	return &a.result, nil
}

func (a *adopter) addNote(format string, args ...any) {
	a.result.Notes = append(a.result.Notes, fmt.Sprintf(format, args...))
}

// duplicate reports whether an orphan is another copy of a volume that lives on.
func (a *adopter) duplicate(o *cluster.Orphan) bool {
	live := a.s.VolumeBySource(o.Record.Volume)
	if live == nil || live.LostWith != "" {
		return false
	}
	return isCopyOf(o, a.s.VolumeStamp(live))
}

// isCopyOf reports whether an orphan is a copy of the disk that now has its CTID or its source, and the stamp live.
func isCopyOf(o *cluster.Orphan, live cluster.Stamp) bool {
	return !o.FailedOver.IsZero() || o.Record.Same(live)
}

// volumeName returns the default name of an orphaned volume: its former one, or for a duplicate the orphan's ID.
func (a *adopter) volumeName(o *cluster.Orphan, former string) string {
	if a.duplicate(o) {
		return strings.TrimLeft(o.ID[max(0, len(o.ID)-cluster.MaxName):], "-.")
	}
	return former
}

// volume registers an orphaned volume. It takes the place of the volume that was lost with its host. A duplicate
// becomes a separate volume.
func (a *adopter) volume(o *cluster.Orphan, name string) (*cluster.Volume, error) {
	s := a.s
	source := o.Record.Volume
	key := cluster.Qualify(a.Orphan.Project(), name)
	if err := cluster.CheckName("volume", name); err != nil {
		return nil, err
	}
	if a.duplicate(o) {
		source = fmt.Sprintf("%s.%x", name, a.At.UnixNano())
	}
	if same := s.VolumeBySource(source); same != nil {
		if same.LostWith == "" || same.Key() != key {
			return nil, cluster.Refuse(cluster.ErrConflict, "orphan %s is a copy of volume %s, which still exists; "+
				"mount the orphan's image to read it, or first delete the existing volume and its files with "+
				"'vzcluster volume rm %s'", o.ID, same.Key(), same.Key())
		}
		if !o.Record.Incoming && o.Record.Generation < same.Generation {
			a.addNote("volume %s is an outdated copy: it lacks what was written after it left host %s", name, o.Host)
		}
	}
	if other := s.volumes[key]; other != nil && other.Source != source {
		return nil, cluster.Refuse(cluster.ErrConflict, "another volume is named %q; "+
			"adopt this one first with 'vzcluster orphan adopt %s --name NAME'", name, o.ID)
	}
	// The new creation time keeps other copies of the volume from being judged as older generations of this one.
	v := &cluster.Volume{
		Name: name, Project: a.Orphan.Project(), Source: source, Host: o.Host, Created: a.At, HasData: true,
		AdoptedFrom: o.ID, Device: s.freeVolumeDevice(), Storage: o.Record.Storage,
	}
	if len(o.Record.Volumes) > 0 {
		v.MultiWriter = o.Record.Volumes[0].MultiWriter
		v.Size = o.Record.Volumes[0].Size
		v.Storage = o.Record.Volumes[0].Storage
	}
	if why := s.hosts[a.Orphan.Host].StorageViolation(cluster.Resources{}.WithDisk(v.Storage, 0).Pools); why != "" {
		return nil, cluster.Refuse(cluster.ErrNoFit,
			"cannot adopt orphan %s: %s; see 'vzcluster storage ls'", o.ID, why)
	}
	if o.Record.Incoming {
		a.addNote("volume %s was being copied by a migration and may be incomplete", name)
	}
	s.putVolume(v)
	a.result.Volumes = append(a.result.Volumes, v)
	return v, nil
}

// unrecordedRAM is the memory limit of a container that is adopted from a directory without settings.
const unrecordedRAM = 512 << 20

func (a *adopter) container() error {
	s := a.s
	o := &a.Orphan
	old := a.Orphan.Record.Settings
	switch {
	case old != nil && a.Template != "":
		return cluster.Refuse(cluster.ErrInvalid, "orphan %s needs its own template %s; omit --template", o.ID,
			old.Template)
	case old == nil && a.Template == "":
		return cluster.Refuse(cluster.ErrInvalid,
			"orphan %s has no settings; name the template that it was created from with --template", o.ID)
	case old == nil:
		old = &cluster.Container{
			ID:   o.Record.Container,
			Spec: cluster.Spec{Template: a.Template, Limits: cluster.Limits{RAM: unrecordedRAM}},
		}
		old.Storage = o.Record.Storage
		a.addNote("it had no settings and got the defaults; change them with 'vzcluster set'")
	}
	if o.Record.Incoming {
		a.addNote("it was being copied by a migration and may be incomplete")
	}
	ct := *old
	ct.Name = cmp.Or(a.Name, o.Name)
	ct.Host = o.Host
	ct.Desired = cluster.WantStopped
	ct.State = cluster.Stopped
	// The new creation time keeps other copies of the layer from being judged as older generations of this one.
	ct.Created = a.At
	ct.Placement = "adopted from orphan " + o.ID
	ct.Ports = nil
	if ct.Rules.Pinned != "" {
		ct.Rules.Pinned = o.Host
	}
	granted := old
	ct.FilterExceptions = cluster.FilterExceptions{}
	if live := s.containers.get(old.ID); live != nil && isCopyOf(o, s.ContainerStamp(live)) {
		// The copy must neither compete with the container that lives on, nor start unless a user asks for it.
		ct.RPOMS = 0
		ct.MaxLagMS = 0
		ct.Rules = cluster.Rules{}
		ct.OnBoot = cluster.BootNo
		ct.Labels = nil
		if ct.Hostname == live.Hostname {
			ct.Hostname = ct.Name
		}
		a.addNote("it is a copy of %s, so it has no standby, labels or placement rules, and does not start on boot",
			live.Ref())
		granted = new(cluster.Container)
		if old.HasExceptions() {
			a.addNote("as a copy, it does not get %s", old.ExceptionFlags())
		}
	}
	if other := s.containers.named(ct.Project, ct.Name); other != nil {
		return cluster.Refuse(cluster.ErrConflict,
			"the name %q is taken by container %d; choose another one with --name", ct.Name, other.ID)
	}

	ct.ID = cmp.Or(a.ID, old.ID)
	idAvailable := s.containers.get(old.ID) == nil && old.ID >= cluster.FirstCTID
	if a.ID == 0 && !idAvailable {
		ct.ID = 0
	}
	if err := a.templates(&ct); err != nil {
		return err
	}
	if err := a.mounts(&ct); err != nil {
		return err
	}
	if ct.HighlyAvailable() {
		ct.RPOMS = 0
		ct.MaxLagMS = 0
		a.addNote("it is no longer highly available; switch that on again with 'vzcluster set %s --ha'", ct.Key())
	}
	ct.Spec = ct.WithoutMACs()
	s.copyRules(&ct, old, a.addNote)
	if err := s.create(&ct, a.addresses(&ct), false); err != nil {
		return err
	}
	adopted := ct // the state has stored ct
	s.inheritExceptions(granted, &adopted, a.addNote)
	return a.finish(old, adopted)
}

// finish restores what the creation of a container allocates or resets.
func (a *adopter) finish(old *cluster.Container, ct cluster.Container) error {
	s := a.s
	ct.HasLayer = true
	ct.AdoptedFrom = a.Orphan.ID
	ct.Snapshots = slices.Clone(old.Snapshots)
	followMounts(&ct, old.Mounts)
	if _, used := s.containers.uids.get(uint32Key(old.UIDBase)); !used && old.UIDBase >= cluster.FirstUID {
		ct.UIDBase = old.UIDBase
	}
	if ct.ID != old.ID && a.ID == 0 {
		a.addNote("CTID %d is taken; its CTID is now %d", old.ID, ct.ID)
	}
	for _, n := range s.reclaimMACs(&ct, old.AllNICs()) {
		if cluster.ChosenMAC(n.MAC) != "" {
			a.addNote("the MAC address %s is taken, so %s has another one", n.MAC, n.Name)
		}
	}
	was := staticAddresses(old)
	is := ct.BareAddresses()
	if len(was) > 0 && !slices.Equal(was, is) {
		a.addNote("not all of its addresses %v are available; its addresses are now %v", was, is)
	}
	for _, p := range old.Ports {
		if err := (SetContainer{Publish: []cluster.PublishedPort{p}}).setPorts(s, &ct); err != nil {
			a.addNote("port %s is not published: %v", p.Ref(), err)
		}
	}
	if err := a.memory(old, &ct); err != nil {
		return err
	}
	s.putContainer(&ct)
	a.result.Container = &ct
	return nil
}

// memory keeps the saved memory of a container and its snapshots, which can be restored only with the former CTID,
// user ids and mounts.
func (a *adopter) memory(old, ct *cluster.Container) error {
	if a.DiscardMemory {
		for i := range ct.Snapshots {
			ct.Snapshots[i].Memory = false
		}
		return nil
	}
	saved := a.Orphan.Suspended || slices.ContainsFunc(ct.Snapshots, func(s cluster.Snapshot) bool { return s.Memory })
	sameMounts := slices.EqualFunc(ct.Mounts, old.Mounts, func(a, b cluster.Mount) bool { return a.Source == b.Source })
	restorable := ct.ID == old.ID && ct.UIDBase == old.UIDBase && sameMounts
	if saved && !restorable {
		return cluster.Refuse(cluster.ErrConflict,
			"orphan %s has saved memory that needs its former CTID %d, user ids from %d and mounts, "+
				"and these cannot all be kept; --discard-memory adopts only its files", a.Orphan.ID, old.ID,
			old.UIDBase)
	}
	if a.Orphan.Suspended {
		ct.Desired = cluster.WantSuspended
		ct.State = cluster.Suspended
	}
	return nil
}

// templates registers the orphan's templates that the cluster does not know. One whose name is taken is known only by
// its digest.
func (a *adopter) templates(ct *cluster.Container) error {
	s := a.s
	host := a.Orphan.Host
	for _, t := range a.Orphan.Record.Templates {
		known := s.TemplateByDigest(t.Digest)
		here := slices.Contains(a.Present, t.Digest)
		inCluster := known != nil && len(known.Hosts) > 0
		if !here && !inCluster {
			if t.Digest == ct.Digest {
				return cluster.Refuse(cluster.ErrNotFound, "no host has the template %s (%s) of orphan %s; "+
					"import the same archive with 'vzcluster template import'", t.Name, t.Digest, a.Orphan.ID)
			}
			a.addNote("no host has the template %s (%s), which a snapshot needs", t.Name, t.Digest)
		}
		if known != nil {
			t.Hosts = known.Hosts
		}
		switch {
		case s.TemplateOf(ct, t.Digest) != nil:
		case s.templates[t.Key()] == nil && here && !t.Nameless:
			put(s, &s.templates, t.Key(), &t)
		default:
			put(s, &s.replaced, replacedKey(&t), &t)
		}
		if here {
			if _, err := (AddTemplateCopy{Digest: t.Digest, Host: host}).apply(s); err != nil {
				return err
			}
		}
	}
	return nil
}

// mounts points the container's mounts at volumes of this cluster, and registers those that it lacks.
func (a *adopter) mounts(ct *cluster.Container) error {
	for _, path := range a.Unbind {
		if !slices.ContainsFunc(ct.Mounts, func(m cluster.Mount) bool { return m.Path == path }) {
			return cluster.Refuse(cluster.ErrInvalid, "orphan %s has nothing mounted on %q", a.Orphan.ID, path)
		}
	}
	ct.Mounts = slices.DeleteFunc(slices.Clone(ct.Mounts),
		func(m cluster.Mount) bool { return slices.Contains(a.Unbind, m.Path) })
	for i, m := range ct.Mounts {
		if m.Volume == "" {
			continue
		}
		v, err := a.volumeFor(m)
		if err != nil {
			return err
		}
		if o := a.s.volumeUser(v, 0, true); o != nil && !m.ReadOnly && !v.MultiWriter {
			return cluster.Refuse(cluster.ErrConflict,
				"%s writes to volume %s; --unbind %s adopts orphan %s without it", o.Ref(), v.Name, m.Path, a.Orphan.ID)
		}
		ct.Mounts[i].Volume = v.Name
	}
	return nil
}

func (a *adopter) volumeFor(m cluster.Mount) (*cluster.Volume, error) {
	s := a.s
	recorded := a.Orphan.Record.Volumes
	old := cluster.Volume{Name: m.Volume, Source: m.Source, HasData: m.Managed()}
	if i := slices.IndexFunc(recorded, func(v cluster.Volume) bool { return v.Name == m.Volume }); i >= 0 {
		old = recorded[i]
	}
	old.Project = a.Orphan.Project()
	if old.Host != "" {
		old.Host = a.Orphan.Host
	}
	if o := a.orphanedVolume(m.Source); o != nil {
		if i := slices.IndexFunc(a.result.Volumes,
			func(v *cluster.Volume) bool { return v.AdoptedFrom == o.ID }); i >= 0 {
			return a.result.Volumes[i], nil // it is mounted twice
		}
		return a.volume(o, a.volumeName(o, m.Volume))
	}
	for _, v := range s.Volumes() {
		live := v.Managed() && !a.Orphan.FailedOver.IsZero() && v.AdoptedFrom == "" // it has the data of the new owner
		sameSource := v.Project == old.Project && v.Source == old.Source
		reachable := v.Managed() || v.Host == old.Host
		if sameSource && reachable && !live {
			return v, nil
		}
	}
	if old.HasData {
		return nil, cluster.Refuse(cluster.ErrNotFound,
			"the data of volume %s is not on host %s; --unbind %s adopts orphan %s without it",
			m.Volume, a.Orphan.Host, m.Path, a.Orphan.ID)
	}
	if s.volumes[old.Key()] != nil {
		return nil, cluster.Refuse(cluster.ErrConflict,
			"another volume is named %q; --unbind %s adopts orphan %s without it",
			old.Name, m.Path, a.Orphan.ID)
	}
	added, err := AddVolume{Volume: old}.apply(s)
	if err != nil {
		return nil, err
	}
	return added.(*cluster.Volume), nil
}

// orphanedVolume returns the newest copy of a volume among the host's orphans. It returns nil if there is none, or if
// the volume was already adopted. A container that failed over gets only the copy that the same failover left.
func (a *adopter) orphanedVolume(source string) (newest *cluster.Orphan) {
	failedOver := a.Orphan.FailedOver
	v := a.s.VolumeBySource(source)
	adopted := v != nil && v.AdoptedFrom != "" && v.LostWith == ""
	if failedOver.IsZero() && adopted {
		return nil
	}

	for i := range a.Volumes {
		o := &a.Volumes[i]
		if o.Record.Volume != source {
			continue
		}
		if !failedOver.IsZero() && !o.FailedOver.Equal(failedOver) {
			continue
		}
		if newest == nil || o.Since.After(newest.Since) {
			newest = o
		}
	}
	return newest
}

// addresses rewrites the additional NICs of a container to request their former addresses, and returns the same request
// for eth0. An unavailable address is replaced by a free one.
func (a *adopter) addresses(ct *cluster.Container) string {
	if a.Orphan.Record.Settings == nil {
		return ""
	}
	ct.NICs = slices.Clone(ct.NICs)
	for i, n := range ct.NICs {
		ct.NICs[i].DHCP = false // the request has it
		ct.NICs[i].Network = cluster.ExactNetwork(n.Network)
		ct.NICs[i].Addresses = a.s.similarAddresses(n, true)
	}
	first := a.s.similarAddresses(ct.AllNICs()[0], true)
	ct.Network = cluster.ExactNetwork(ct.Network)
	ct.Addresses = nil
	return strings.Join(first, ",")
}
