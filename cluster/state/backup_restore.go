package state

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// CheckOriginal returns ErrConflict if the original has lost or gained a right since the restore began. The restore
// must then fail, because the settings of the backup were admitted under the former rights. So it must
// if a user has shown meanwhile that the original is still wanted.
func CheckOriginal(p *cluster.RestorePlan, s *State) error {
	if p.Swapped {
		return nil
	}
	if err := s.checkDiscardedVolumes(p); err != nil {
		return err
	}
	o := s.Container(p.Original)
	if o == nil || !o.Created.Equal(p.OriginalCreated) {
		return nil
	}
	if grantsOf(o) != p.Grants {
		return cluster.Refuse(cluster.ErrConflict,
			"the settings of %s were changed during the restore, which would undo that change; "+
				"repeat the restore if you want the settings of the backup", o.Ref())
	}
	if p.OriginalUse == "" {
		return nil
	}
	if !o.InTrash() && useOf(o) != p.OriginalUse {
		return cluster.Refuse(cluster.ErrConflict, "%s was renamed, undeleted or given another lifetime during the "+
			"restore, so it was not replaced; repeat the restore if you still want it", o.Ref())
	}
	if len(p.Later) > 0 && o.Desired == cluster.WantSuspended { // in the trash it would keep its memory
		remedy := "discard its memory with 'vzcluster stop --force"
		if o.InTrash() {
			remedy = "delete it with 'vzcluster trash empty"
		}
		return cluster.Refuse(cluster.ErrConflict, "%s is suspended, and is the only writer of a volume that the "+
			"restored container needs; first %s %d'", o.Ref(), remedy, o.ID)
	}
	return nil
}

// useOf returns the value of cluster.RestorePlan.OriginalUse.
func useOf(c *cluster.Container) string {
	return fmt.Sprintf("name=%s trashed=%t rm=%t expires=%s", c.Name, c.InTrash(), c.Remove, c.Expires)
}

// GuardedLevel is the feature level of BeginRestore.Guarded.
const GuardedLevel cluster.Level = 3

// grantsOf returns a checksum of the settings with which an operator allows or restricts something. It omits what the
// cluster changes by itself, and what a restore in place takes from the original.
func grantsOf(c *cluster.Container) string {
	// As fields of a container, empty and nil lists have the same JSON.
	kept := cluster.Container{
		Spec: cluster.Spec{
			Features: c.Features, Limits: c.Limits, Rules: c.Rules, Firewall: c.Firewall, BootOrder: c.BootOrder,
			FilterExceptions: c.FilterExceptions,
		}, Scripts: c.Scripts,
	}
	kept.Rules.Pinned = ""
	settings := []any{kept, c.RPOMS}
	for _, m := range c.Mounts {
		settings = append(settings, m.Source, m.Path, m.ReadOnly, m.Size)
	}
	for _, nic := range c.AllNICs() {
		settings = append(settings, nic.Network)
	}
	raw, _ := json.Marshal(settings) // settings always marshal
	return fmt.Sprintf("%x", sha256.Sum256(raw))
}

// BeginRestore creates a stopped, locked container on Options.Host from a manifest, with new volumes, and returns the
// *Operation of kind OpRestore. If the project may not use the template yet, it is registered without a copy: the host
// takes it from the backup and commits AddTemplateCopy. A host that restores a file must do that in any case, because
// the digest in a manifest does not prove that its sender has the template.
type BeginRestore struct {
	Operation cluster.Operation      `json:"operation"`
	Manifest  cluster.Manifest       `json:"manifest"`
	Options   cluster.RestoreOptions `json:"options"`
	// also create what is missing: the project, networks and volumes of hosts
	Admin bool `json:"admin,omitempty"`
	// Base is the CTID of the original whose settings the caller was allowed to keep, or 0. The restore must replace
	// it.
	Base int `json:"base,omitempty"`
	// Tidy removes a new project and new networks again after a failure, and grants the project no missing network.
	Tidy bool `json:"tidy,omitempty" since:"3"`
	// Discard deletes the original and its replaced volumes in the end, so that the quotas need not allow both.
	Discard bool `json:"discard,omitempty" since:"3"`
	// Guarded adds the checks of CheckOriginal that the restores in an older log did not have.
	Guarded bool `json:"guarded,omitempty" since:"3"`
}

// NeedsTidy reports whether Tidy has an effect, and all hosts understand it.
func (c *BeginRestore) NeedsTidy(s *State) bool {
	lacksNetwork := slices.ContainsFunc(c.NICs(s), func(n cluster.NIC) bool { return s.Network(n.Network) == nil })
	creates := c.Admin && (lacksNetwork || s.Project(c.Project()) == nil)
	return creates && len(s.HostsBelow(3)) == 0
}

// Project returns the project of the restored container, in its stored form.
func (c *BeginRestore) Project() string {
	return cluster.StoredProject(cmp.Or(c.Options.Project, c.Manifest.Container.Project))
}

// Name returns the name of the restored container.
func (c *BeginRestore) Name() string { return cmp.Or(c.Options.Name, c.Manifest.Container.Name) }

// IsCopy reports whether the container is restored under another name than its former one.
func (c *BeginRestore) IsCopy() bool {
	return c.Name() != c.Manifest.Container.Name || c.Project() != c.Manifest.Container.Project
}

// Original returns the container that the restore replaces, or nil. That is the one with the name, or else the
// backup's own container in the trash, which still holds the addresses unless it was replaced before.
func (c *BeginRestore) Original(s *State) *cluster.Container {
	if o := s.containers.named(c.Project(), c.Name()); o != nil {
		return o
	}

	old := c.Manifest.Container
	o := s.Container(old.ID)
	if o == nil || c.IsCopy() {
		return nil
	}
	sameContainer := o.Key() == old.Key() && o.Created.Equal(old.Created)
	if sameContainer && o.InTrash() && !o.Replaced {
		return o
	}
	return nil
}

// SharedVolume returns the existing volume that the container mounts instead of a restored copy of v, or nil. In a
// restore of the cluster, that is one that came back with another container. In place, it is one that other
// containers use too.
func (c *BeginRestore) SharedVolume(s *State, v cluster.Volume) *cluster.Volume {
	now := s.volumes[cluster.Qualify(c.Project(), v.Name)]
	if now == nil || !now.Managed() || now.LostWith != "" {
		return nil
	}
	if c.Operation.Parent != "" && now.Created.Equal(v.Created) {
		return now
	}
	if o := c.Original(s); o != nil && o.MountsVolume(now, false) {
		if user := s.volumeUser(now, o.ID, false); user != nil && !user.InTrash() {
			return now
		}
	}
	return nil
}

// layerStorage returns the storage pool of the restored layer. In place, it follows the original, which may have moved.
func (c *BeginRestore) layerStorage(s *State) string {
	former := cmp.Or(c.Original(s), c.Manifest.Container)
	return s.storageOfCopy(c.Project(), c.Options.Storage, former.Storage)
}

// volumeStorage is like layerStorage for a managed volume of the backup.
func (c *BeginRestore) volumeStorage(s *State, v cluster.Volume) string {
	if now := s.volumes[cluster.Qualify(c.Project(), v.Name)]; now != nil && c.Original(s) != nil {
		v.Storage = now.Storage
	}
	return s.storageOfCopy(c.Project(), c.Options.Storage, v.Storage)
}

// Need returns what the restored container will reserve, in the storage pools of this cluster.
func (c *BeginRestore) Need(s *State) cluster.Resources {
	ct := *c.Manifest.Container
	ct.Storage = c.layerStorage(s)
	ct.Mounts = slices.DeleteFunc(slices.Clone(ct.Mounts),
		func(m cluster.Mount) bool { return slices.Contains(c.Options.Unbind, m.Path) })
	for i, m := range ct.Mounts {
		if m.Managed() {
			ct.Mounts[i].Storage = c.volumeStorage(s, cluster.Volume{Name: m.Volume, Storage: m.Storage})
		}
	}
	return ct.Need()
}

// HostMounts returns the mounts of the restored container that show directories of a host.
func (c *BeginRestore) HostMounts() []cluster.Mount {
	return slices.DeleteFunc(slices.Clone(c.Manifest.Container.Mounts), func(m cluster.Mount) bool {
		// The volume's record decides, because the state overwrites the source of a mount.
		i := slices.IndexFunc(c.Manifest.Volumes, func(v cluster.Volume) bool { return v.Name == m.Volume })
		managed := m.Volume != "" && i >= 0 && c.Manifest.Volumes[i].Managed()
		return managed || slices.Contains(c.Options.Unbind, m.Path)
	})
}

// restorer changes the state for one restore.
type restorer struct {
	s  *State
	op *cluster.Operation // not stored yet
}

func (r restorer) note(format string, args ...any) {
	r.op.Backup.Notes = append(r.op.Backup.Notes, fmt.Sprintf(format, args...))
}

// derive returns a valid name that no other operation derives.
func (r restorer) derive(name, word string) string {
	suffix := "-" + word + "-" + r.op.ID[:min(len(r.op.ID), 6)]
	return strings.TrimRight(name[:min(len(name), cluster.MaxName-len(suffix))], "-.") + suffix
}

func (c BeginRestore) apply(s *State) (any, error) {
	before := *s
	if err := c.Manifest.Check(cluster.BackupOfContainer); err != nil {
		return nil, err
	}
	op, err := s.Backups().prepare(&c.Operation, cluster.OpRestore)
	if err != nil {
		return nil, err
	}
	r := restorer{s, op}
	original := c.Original(s)
	if err := cluster.CheckName("container", c.Name()); err != nil {
		return nil, err
	}
	if err := c.checkOriginal(s, original); err != nil {
		return nil, err
	}
	if err := c.addProject(r); err != nil {
		return nil, err
	}
	if err := s.CheckStorage(c.Project(), c.layerStorage(s)); err != nil {
		return nil, err
	}

	ct := c.settings(r, original)
	if err := s.checkNotRestarting(ct.Host); err != nil {
		return nil, err
	}
	if err := c.addNetworks(r, &ct); err != nil {
		return nil, err
	}
	if c.Tidy {
		r.recordCreated(&before, &ct)
	}
	if op.Backup.NewProject {
		r.dropMissingGrants(ct.Project)
	}
	if err := c.addVolumes(r, &ct, original); err != nil {
		return nil, err
	}

	if c.Guarded && original != nil {
		op.Backup.Restore.OriginalUse = useOf(original)
		if err := CheckOriginal(op.Backup.Restore, s); err != nil {
			return nil, err
		}
	}

	c.addTemplate(s, &ct)
	ports := ct.Ports
	ip := c.requestAddresses(r, &ct, original)
	ct.Ports = nil
	ct.FilterExceptions = cluster.FilterExceptions{}
	// Capacity and quotas are checked as they will be afterwards, so that a full host or project can restore in place.
	after := s.withTrashed(original, op.Started)
	if err := ct.Scripts.Check(); err != nil {
		return nil, err
	}
	if err := s.MountVolumes(&ct); err != nil {
		return nil, err
	}
	if err := after.checkFits(ct.Host, &ct); err != nil {
		return nil, err
	}
	if err := s.create(&ct, ip, true); err != nil {
		return nil, err
	}

	placed := ct
	placed.Host = c.Options.Host
	placed.Placement = ct.Detail
	placed.Detail = ""
	placed.Operation = op.ID
	if !c.IsCopy() {
		placed.Origin = c.Manifest.Container.Lineage()
		placed.RestoredFrom = op.Backup.ID
		c.keepMACs(r, &placed, original)
	}
	if original == nil {
		c.compare(r, &placed, ports)
	}
	c.setExceptions(r, &placed, original)
	s.assignVolumes(&placed)
	s.putContainer(&placed)
	op.Container = placed.ID
	op.From = placed.Host
	op.Generation = placed.Generation
	op.Task.Digest = placed.Digest
	op.Backup.Project = cluster.ProjectName(placed.Project)
	op.Backup.Name = cluster.Qualify(placed.Project, c.Name())
	after = s.withTrashed(original, op.Started)
	if c.Discard && original != nil {
		if after, err = r.planDiscard(original); err != nil {
			return nil, err
		}
	}
	if op.Parent == "" { // a restored project may have been above its quota
		if err := after.checkProjects(&before, original); err != nil {
			return nil, err
		}
	}
	s.Backups().record(op)
	return op, nil
}

// withTrashed returns a scratch copy of the state in which a container, if any, is in the trash.
func (s *State) withTrashed(c *cluster.Container, at time.Time) *State {
	scratch := *s
	if c != nil {
		trashed := *c
		trashed.Trashed = at
		scratch.putContainer(&trashed)
	}
	return &scratch
}

func (c *BeginRestore) checkOriginal(s *State, o *cluster.Container) error {
	for _, op := range s.Backups().Active() {
		if op.Kind != cluster.OpRestore {
			continue
		}
		if c.overlaps(op, o) {
			return cluster.Refuse(cluster.ErrLocked,
				"a restore of %s is in progress (operation %s); try again when it has finished", c.Name(), op.ID)
		}
	}

	isBase := o != nil && o.ID == c.Base
	if c.Base != 0 && !isBase {
		return cluster.Refuse(cluster.ErrConflict, "container %d was renamed or replaced meanwhile; try again", c.Base)
	}
	if o != nil && !o.InTrash() && !c.Options.Replace {
		return cluster.Refuse(cluster.ErrConflict,
			"the name %q is taken by container %d; choose another one with --name, or restore in place with --replace",
			o.Name, o.ID)
	}
	return nil
}

// overlaps reports whether the restore op has the same name as this one, or involves the original, which may be nil.
func (c *BeginRestore) overlaps(op *cluster.Operation, original *cluster.Container) bool {
	if op.Backup.Name == cluster.Qualify(c.Project(), c.Name()) {
		return true
	}
	if original == nil {
		return false
	}
	return original.ID == op.Container || original.ID == op.Backup.Restore.Original
}

func (c *BeginRestore) addProject(r restorer) error {
	i := slices.IndexFunc(c.Manifest.Projects, func(p cluster.Project) bool { return p.Name == c.Project() })
	switch {
	case r.s.Project(c.Project()) != nil:
		return nil
	case !c.Admin || i < 0:
		return cluster.ErrNoProject(c.Project())
	}
	r.note("project %s was created", c.Project())
	_, err := AddProject{Project: r.withoutMissingStorage(c.Manifest.Projects[i])}.apply(r.s)
	return err
}

// dropMissingGrants takes the grants of networks that do not exist from a new project. They would apply to any later
// network of that name.
func (r restorer) dropMissingGrants(project string) {
	p := *r.s.Project(project)
	p.Networks = maps.Clone(p.Networks)
	for _, name := range slices.Sorted(maps.Keys(p.Networks)) {
		if r.s.Network(name) == nil {
			delete(p.Networks, name)
			r.note("project %s has lost its grant of network %s, which this cluster lacks", p.Name, name)
		}
	}
	put(r.s, &r.s.projects, p.Name, &p)
}

// recordCreated notes the project and the networks of a container that an earlier state lacks, for dropCreatedFor.
func (r restorer) recordCreated(before *State, ct *cluster.Container) {
	job := r.op.Backup
	job.NewProject = before.Project(ct.Project) == nil
	for _, nic := range ct.AllNICs() {
		if before.Network(nic.Network) == nil {
			job.NewNetworks = append(job.NewNetworks, nic.Network)
		}
	}
}

// dropCreatedFor removes the networks and the project that a failed restore has created for a container, which is gone.
// Those that are in use by now stay.
func (s *State) dropCreatedFor(ct *cluster.Container) {
	for _, op := range s.operations {
		failedRestore := op.Kind == cluster.OpRestore && op.Status == cluster.OpFailed
		if !failedRestore || op.Container != ct.ID || !op.Started.Equal(ct.Created) {
			continue
		}
		for _, name := range op.Backup.NewNetworks {
			_, _ = DropNetwork{Name: name}.apply(s)
		}
		if op.Backup.NewProject {
			_, _ = DropProject{Name: ct.Project}.apply(s)
		}
	}
}

// settings returns the record to create, and plans the end of the restore.
func (c *BeginRestore) settings(r restorer, original *cluster.Container) cluster.Container {
	old := c.Manifest.Container
	o := c.Options
	ct := *old
	ct.Name = c.Name()
	ct.Project = c.Project()
	ct.Host = o.Host
	ct.Created = r.op.Started
	ct.HA = cluster.HA{}
	ct.RPOMS = 0
	ct.MaxLagMS = 0
	ct.Desired = cluster.WantStopped
	ct.State = cluster.Stopped
	ct.Placement = "restored from backup " + cmp.Or(r.op.Backup.ID, "file")
	ct.Preflight = nil
	ct.GraceMS = 0
	ct.DNSSerial = 0
	ct.FormerSpace = 0
	ct.SavedMemory = 0
	ct.SavedCPUClass = ""
	ct.Sleep = cluster.SleepStatus{}
	ct.Demand = cluster.Demand{}
	ct.ReservedDemand = cluster.Demand{}
	plan := &cluster.RestorePlan{
		Start: c.Manifest.Running && !c.IsCopy(), RPOMS: int64(old.RPOMS), MaxLagMS: int64(old.MaxLagMS),
		Template: c.keepsTemplate(),
	}

	ct.Hostname = cmp.Or(old.Hostname, ct.Name)
	if old.Hostname == old.Name {
		ct.Hostname = ct.Name
	}
	idAvailable := r.s.Container(old.ID) == nil && old.ID >= cluster.FirstCTID
	untrustedFile := !c.Admin && r.op.Backup.Target == ""
	if c.IsCopy() || !idAvailable || untrustedFile {
		ct.ID = 0
	}
	if original != nil {
		ct.Name = r.derive(ct.Name, "restore")
		plan.Original = original.ID
		plan.OriginalCreated = original.Created
		plan.Grants = grantsOf(original)
		plan.Start = plan.Start || original.WantsToRun()
		ct.Disabled = ct.Disabled || original.Disabled
		ct.Remove = original.Remove
		ct.Expires = original.Expires
	}
	r.s.copyRules(&ct, old, r.note)
	ct.Storage = c.layerStorage(r.s)
	if ct.Storage != old.Storage && o.Storage == "" {
		r.note("it is in storage pool %s instead of %s", cluster.StorageName(ct.Storage),
			cluster.StorageName(old.Storage))
	}
	if pin := ct.Rules.Pinned; pin != "" && pin != ct.Host {
		ct.Rules.Pinned = ct.Host
		r.note("it is pinned to %s instead of %s", ct.Host, pin)
	}
	if o.NoScripts && len(ct.Scripts) > 0 {
		ct.Scripts = nil
		r.note("its action scripts were left out")
	}
	if twin := c.renamed(r.s, original); twin != nil && plan.Start && o.Start == nil {
		plan.Start = false
		r.note("it was not started, because the container of the backup still exists as %s, with the same machine-id "+
			"and SSH host keys", twin.Ref())
	}
	plan.Start = *cmp.Or(o.Start, &plan.Start) && !ct.Disabled
	r.op.Backup.Restore = plan
	return ct
}

// renamed returns the backup's container if it exists under another name and the restore would double it, or nil.
func (c *BeginRestore) renamed(s *State, original *cluster.Container) *cluster.Container {
	origin := c.Manifest.Container.Lineage()
	replacesItself := original != nil && original.Lineage() == origin
	if c.Operation.Parent != "" || replacesItself {
		return nil
	}
	for _, o := range s.Containers() {
		deleted := o.InTrash() || o.Desired == cluster.WantDestroyed
		if o.Project == c.Project() && o.Lineage() == origin && !deleted {
			return o
		}
	}
	return nil
}

// NICs returns the interfaces of the restored container, eth0 first, with the qualified names of their networks.
func (c *BeginRestore) NICs(s *State) []cluster.NIC {
	nics := c.Manifest.Container.AllNICs()
	for i, nic := range nics {
		if project, name := cluster.SplitName(nic.Network, ""); project != "" {
			nics[i].Network = cluster.Qualify(c.Project(), name)
		}
	}
	if ref := c.Options.Network; ref != "" {
		nics[0].Network = ref
		if n := s.NetworkFor(c.Project(), ref); n != nil {
			nics[0].Network = n.Key()
		}
	}
	if nics[0].Network == cluster.DefaultNetwork {
		nics[0].Network = ""
	}
	return nics
}

func (c *BeginRestore) addNetworks(r restorer, ct *cluster.Container) error {
	nics := c.NICs(r.s)
	for _, nic := range nics {
		i := slices.IndexFunc(c.Manifest.Networks, func(n cluster.Network) bool { return n.Key() == nic.Network })
		switch {
		case r.s.NetworkFor(ct.Project, cluster.ExactNetwork(nic.Network)) != nil:
		case !c.Admin || i < 0:
			return cluster.Refuse(cluster.ErrNotFound,
				"the backup needs network %q, which does not exist; create it, or choose another one with --network",
				nic.Network)
		default:
			if err := r.addNetwork(c.Manifest.Networks[i]); err != nil {
				return fmt.Errorf("failed to create network %s, which the backup needs: %w", nic.Network, err)
			}
			r.note("network %s was created", nic.Network)
		}
	}
	ct.Network = nics[0].Network
	ct.Addresses = nics[0].Addresses
	ct.NICs = nics[1:]
	ct.Spec = ct.WithoutMACs() // see keepMACs
	return nil
}

// addNetwork adds a network, with another VXLAN ID if its own is taken.
func (r restorer) addNetwork(n cluster.Network) error {
	if slices.ContainsFunc(r.s.Networks(), func(o *cluster.Network) bool { return o.VNI == n.VNI }) {
		n.VNI = 0
	}
	_, err := AddNetwork{Network: n}.apply(r.s)
	return err
}

// requestAddresses rewrites the container's interfaces as requests, and returns the request for eth0.
func (c *BeginRestore) requestAddresses(r restorer, ct, original *cluster.Container) string {
	nics := ct.AllNICs()
	for i, nic := range nics {
		switch {
		case i == 0 && c.Options.IP != "":
			nics[i].Addresses = []string{c.Options.IP}
		case original != nil && slices.ContainsFunc(original.AllNICs(), func(o cluster.NIC) bool {
			return o.Name == nic.Name && o.Network == nic.Network && len(o.AddressRequest()) > 0
		}):
			nics[i].Addresses = []string{noAddress}
			r.op.Backup.Restore.Inherit = append(r.op.Backup.Restore.Inherit, nic.Name)
		default:
			nics[i].Addresses = r.s.similarAddresses(nic, !c.IsCopy())
		}
		nics[i].Network = cluster.ExactNetwork(nic.Network)
		nics[i].DHCP = false
	}
	ct.Network = nics[0].Network
	ct.Addresses = nil
	ct.NICs = nics[1:]
	return strings.Join(nics[0].Addresses, ",")
}

// keepMACs gives the MAC addresses of the backup to the interfaces that inherit none from the original.
func (c *BeginRestore) keepMACs(r restorer, ct, original *cluster.Container) {
	for _, was := range c.Manifest.Container.AllNICs() {
		if original != nil {
			if _, inherits := original.NIC(was.Name); inherits {
				continue
			}
		}
		// Any user can write a file, and a chosen address may have been withdrawn since the backup.
		assignedByCluster := r.op.Backup.Target != "" && cluster.ChosenMAC(was.MAC) == ""
		if c.Admin || assignedByCluster {
			r.s.reclaimMACs(ct, []cluster.NIC{was})
		}
		if now, _ := ct.NIC(was.Name); now.MAC != was.MAC {
			r.note("the MAC address of %s is %s instead of %s", was.Name, now.MAC, was.MAC)
		}
	}
}

// compare publishes the former ports of a container that replaces none, and notes what has changed.
func (c *BeginRestore) compare(r restorer, ct *cluster.Container, ports []cluster.PublishedPort) {
	old := c.Manifest.Container
	was := staticAddresses(old)
	is := ct.BareAddresses()
	if !c.IsCopy() && ct.ID != old.ID {
		r.note("its CTID is %d instead of %d", ct.ID, old.ID)
	}
	if c.Options.IP == "" {
		renumbered := !c.IsCopy() && !slices.Equal(was, is)
		if renumbered || len(is) < len(was) {
			r.note("its addresses are %v instead of %v", is, was)
		}
	}
	if c.IsCopy() && len(ports) > 0 {
		r.note("its ports %v are not published, because it is a copy", ports)
		return
	}
	r.publish(ct, ports)
}

func (r restorer) publish(ct *cluster.Container, ports []cluster.PublishedPort) {
	for _, p := range ports {
		if err := (SetContainer{Publish: []cluster.PublishedPort{p}}).setPorts(r.s, ct); err != nil {
			r.note("port %s is not published: %v", p.Ref(), err)
		}
	}
}

// keepsTemplate reports whether the template returns under its name and project. One from a file is never offered to
// other containers.
func (c *BeginRestore) keepsTemplate() bool { return c.Admin && c.Operation.Backup.Target != "" }

// addTemplate lets the container use its template, which is not offered to new containers.
func (c *BeginRestore) addTemplate(s *State, ct *cluster.Container) {
	t := *c.Manifest.Template
	if !c.keepsTemplate() || t.Project != "" {
		t.Project = ct.Project
	}
	t.Hosts = nil
	t.Bundle = ""
	if known := s.TemplateByDigest(t.Digest); known != nil {
		t.Hosts = known.Hosts
		t.Bundle = known.Bundle
	}
	if s.TemplateOf(ct, t.Digest) == nil {
		put(s, &s.replaced, replacedKey(&t), &t)
	}
}

// addVolumes points the container's mounts at volumes of this cluster, and creates those that the restore fills.
func (c *BeginRestore) addVolumes(r restorer, ct, original *cluster.Container) error {
	for _, path := range c.Options.Unbind {
		if !slices.ContainsFunc(ct.Mounts, func(m cluster.Mount) bool { return m.Path == path }) {
			return cluster.Refuse(cluster.ErrInvalid, "the backup has nothing mounted on %q", path)
		}
	}
	ct.Mounts = slices.DeleteFunc(slices.Clone(ct.Mounts),
		func(m cluster.Mount) bool { return slices.Contains(c.Options.Unbind, m.Path) })
	later := map[int]cluster.Mount{}
	r.op.Backup.Volumes = map[string]string{}
	r.op.Backup.Restore.Later = later
	for i, m := range ct.Mounts {
		at := slices.IndexFunc(c.Manifest.Volumes, func(v cluster.Volume) bool { return v.Name == m.Volume })
		var err error
		switch {
		case m.Volume == "":
			r.note("%s shows the current files of a host's directory, which the backup does not hold", m.Path)
		case at < 0:
			err = cluster.Refuse(cluster.ErrInvalid, "the backup does not describe volume %q", m.Volume)
		case r.op.Backup.Volumes[m.Volume] != "": // it is mounted twice
			ct.Mounts[i].Volume = r.op.Backup.Volumes[m.Volume]
		case c.Manifest.Volumes[at].Managed():
			ct.Mounts[i].Volume, err = c.addManagedVolume(r, c.Manifest.Volumes[at], original)
		default:
			err = c.addHostVolume(r, c.Manifest.Volumes[at])
		}

		v := r.s.VolumeOf(ct, ct.Mounts[i])
		mustWriteAlone := v != nil && !m.ReadOnly && !v.MultiWriter
		if err == nil && mustWriteAlone {
			if o := r.s.volumeUser(v, 0, true); o != nil && o == original {
				later[i] = cluster.Mount{Volume: v.Name, Path: m.Path}
			} else if o != nil {
				err = cluster.Refuse(cluster.ErrConflict,
					"%s writes to volume %s, which allows only one writer and is not replaced by the restore",
					o.Ref(), v.Name)
			}
		}
		if err != nil {
			return fmt.Errorf("%w; --unbind %s restores the container without it", err, m.Path)
		}
	}
	for _, i := range slices.Backward(slices.Sorted(maps.Keys(later))) {
		ct.Mounts = slices.Delete(ct.Mounts, i, i+1)
	}
	ct.OwnVolumes = c.ownVolumes(r)
	return nil
}

// ownVolumes returns the sources of the restored copies of the OwnVolumes in the manifest.
func (c *BeginRestore) ownVolumes(r restorer) (sources []string) {
	for _, old := range c.Manifest.Volumes {
		name, isRestored := r.op.Backup.Volumes[old.Name]
		if isRestored && slices.Contains(c.Manifest.Container.OwnVolumes, old.Source) {
			sources = append(sources, r.s.volumes[cluster.Qualify(c.Project(), name)].Source)
		}
	}
	return sources
}

func (c *BeginRestore) addManagedVolume(
	r restorer, old cluster.Volume, original *cluster.Container,
) (name string, err error) {
	s := r.s
	if v := c.SharedVolume(s, old); v != nil {
		if o := s.volumeUser(v, 0,
			false); o != nil && s.ActiveTask(o.ID) != nil && s.ActiveTask(o.ID).Kind == cluster.OpRestore {
			return "", cluster.Refuse(cluster.ErrLocked, "volume %s is being restored with %s", v.Name, o.Ref())
		}
		if r.op.Parent == "" {
			r.note("volume %s keeps its current files, because other containers use it too", v.Name)
		}
		return v.Name, nil
	}
	v := cluster.Volume{
		Name: old.Name, Project: c.Project(), MultiWriter: old.MultiWriter, Size: old.Size,
		Created: cmp.Or(old.Created, r.op.Started), Storage: c.volumeStorage(s, old),
	}
	if v.Storage != old.Storage && c.Options.Storage == "" {
		r.note("volume %s is in storage pool %s instead of %s", old.Name, cluster.StorageName(v.Storage),
			cluster.StorageName(old.Storage))
	}
	now := s.volumes[v.Key()]
	switch {
	case c.IsCopy() && original == nil && now != nil:
		v.Name = c.Name() + "-" + old.Name
		if cluster.CheckName("volume", v.Name) != nil || s.volumes[v.Key()] != nil {
			v.Name = r.derive(old.Name, "restore")
		}
	case now != nil && now.LostWith != "" && original == nil:
		r.renameVolume(now, r.derive(old.Name, "lost"))
	case now != nil:
		v.Name = r.derive(old.Name, "restore")
	}
	if v.Name != old.Name && original == nil {
		r.note("volume %s is restored as %s", old.Name, v.Name)
	}
	v.Source = v.Name + "." + r.op.ID
	r.op.Backup.Volumes[old.Name] = v.Name
	_, err = AddVolume{Volume: v}.apply(s)
	return v.Name, err
}

func (c *BeginRestore) addHostVolume(r restorer, v cluster.Volume) (err error) {
	v.Project = c.Project()
	if v.Host != "" {
		v.Host = c.Options.Host
	}
	switch now := r.s.volumes[v.Key()]; {
	case now != nil && now.Source != v.Source:
		return cluster.Refuse(cluster.ErrConflict, "another volume is named %q", v.Name)
	case now == nil && !c.Admin:
		return errNoVolume(v.Name)
	case now == nil:
		_, err = AddVolume{Volume: v}.apply(r.s)
	}
	r.note("volume %s shows the current files of a host's directory, which the backup does not hold", v.Name)
	return err
}

// renameVolume renames a volume, also in the containers that mount it. Its data stays where it is.
func (r restorer) renameVolume(old *cluster.Volume, name string) {
	for _, user := range r.s.containers.all() {
		if user.MountsVolume(old, false) {
			ct := *user
			ct.Mounts = slices.Clone(ct.Mounts)
			for i, m := range ct.Mounts {
				if m.Volume == old.Name {
					ct.Mounts[i].Volume = name
				}
			}
			r.s.putContainer(&ct)
		}
	}
	v := *old
	v.Name = name
	drop(r.s, &r.s.volumes, old.Key())
	r.s.putVolume(&v)
}

// discardRestored deletes what a failed restore has created. It frees the names and addresses at once, so that a repeat
// need not wait for the host.
func (b Backups) discardRestored(op *cluster.Operation) {
	s := b.s
	s.unlock(op, func(ct *cluster.Container) {
		ct.Name = restorer{s, op}.derive(ct.Name, "failed")
		ct.Mounts = nil
		ct.MAC = ""
		ct.Addresses = []string{}
		ct.NICs = nil
		ct.Ports = nil
		ct.MAC = s.assignMAC(ct, 0)
		ct.DHCP = false
		ct.Desired = cluster.WantDestroyed
		ct.Epoch++
	})
	for _, name := range slices.Sorted(maps.Values(op.Backup.Volumes)) {
		// It stays if another container has mounted it.
		_, _ = DropVolume{Name: cluster.Qualify(op.Backup.Project, name)}.apply(s)
	}
}

// FinishRestore completes a restore whose data is in place, and returns the *Operation. In place, it first moves the
// original to the trash, which fails with ErrLocked while another operation locks that. It must then be repeated once
// the original has stopped, because both have the same addresses.
type FinishRestore struct {
	Operation string    `json:"operation"`
	At        time.Time `json:"at"`
	// Unreachable means that the original's host does not respond. The restore then ends, and the container stays
	// stopped.
	Unreachable bool `json:"unreachable,omitempty"`
}

func (c FinishRestore) apply(s *State) (any, error) {
	old, err := s.mustOperation(c.Operation, cluster.OpRestore)
	if err != nil || old.Status != cluster.OpCommitted {
		return old, err
	}
	op := editOperation(old)
	plan := *old.Backup.Restore
	op.Backup.Restore = &plan
	r := restorer{s, op}
	if ct := s.Container(op.Container); ct == nil || ct.Operation != op.ID {
		op.Status = cluster.OpFailed
		op.Ended = c.At
		op.Error = "host " + op.From + " was removed"
		s.Backups().record(op)
		return op, nil
	}
	original := s.Container(plan.Original)
	if original != nil && !original.Created.Equal(plan.OriginalCreated) {
		original = nil
	}
	if err := CheckOriginal(&plan, s); err != nil {
		return EndBackup{Operation: op.ID, Error: err.Error(), At: c.At}.apply(s)
	}
	if plan.Original != 0 && !plan.Swapped {
		if original != nil && c.Unreachable {
			if err := original.CheckStandbyNotNeeded(); err != nil && original.HA.Failover.Pending() {
				return nil, cluster.Refuse(cluster.ErrLocked, "%s is failing over", original.Ref())
			} else if err != nil {
				return EndBackup{Operation: op.ID, Error: err.Error(), At: c.At}.apply(s)
			}
		}
		if err := r.swap(original, c.At); err != nil {
			return nil, err
		}
		plan.Swapped = true
		original = s.Container(plan.Original)
	}
	if original != nil && original.InTrash() &&
		!slices.Contains([]cluster.ContainerState{cluster.Stopped, cluster.Pending, cluster.Suspended, cluster.Failed},
			original.State) {
		if !c.Unreachable {
			if !old.Backup.Restore.Swapped {
				s.Backups().record(op)
			}
			return op, nil
		}
		plan.Start = false
		r.note("it was not started: %s may still run with the same addresses on %s, which does not respond",
			original.Ref(), original.Host)
	}
	s.unlock(op, func(ct *cluster.Container) { r.release(ct, plan) })
	op.Status = cluster.OpDone
	op.Ended = c.At
	s.Backups().record(op)
	return op, nil
}

// release applies the settings that must wait for the data.
func (r restorer) release(ct *cluster.Container, plan cluster.RestorePlan) {
	s := r.s
	mounted := *ct
	for _, i := range slices.Sorted(maps.Keys(plan.Later)) {
		mounted.Mounts = slices.Insert(slices.Clone(mounted.Mounts), i, plan.Later[i])
	}

	err := s.MountVolumes(&mounted)
	if err == nil {
		err = mounted.CheckMounts()
	}
	if err == nil {
		*ct = mounted
	} else {
		plan.Start = false
		r.note("it was not started, because it lacks a volume: %v", err)
	}
	if plan.Start && ct.Disabled {
		r.note("it was not started, because it is disabled")
	} else if plan.Start {
		ct.Desired = cluster.WantRunning
		ct.Epoch++
	}
	ct.RPOMS = cluster.Millis(plan.RPOMS)
	ct.MaxLagMS = cluster.Millis(plan.MaxLagMS)
	if err := s.CheckHA(ct); err != nil {
		ct.RPOMS = 0
		ct.MaxLagMS = 0
		r.note("it is not highly available: %v", err)
	}

	t := s.TemplateOf(ct, ct.Digest)
	unregistered := t != nil && s.templates[t.Key()] == nil
	if plan.Template && unregistered && len(t.Hosts) > 0 {
		_, _ = PutTemplate{Template: *t}.apply(s) // the container can use it either way
	}
}

// swap moves the original, which may be nil by now, to the trash, and gives its identity to the restored container.
func (r restorer) swap(original *cluster.Container, at time.Time) error {
	s := r.s
	job := r.op.Backup
	var had cluster.Container
	if original != nil {
		had = *original
		if job.Restore.Discard {
			had.OwnVolumes = job.Restore.DiscardVolumes
			had.DropsVolumes = true
			s.putContainer(new(had))
		}
		if original.Desired != cluster.WantDestroyed {
			if _, err := (TrashContainer{ID: had.ID, At: at}).apply(s); err != nil {
				return err
			}
			if trashed := s.Container(had.ID); trashed != nil {
				replaced := *trashed
				replaced.Replaced = true
				replaced.FilterExceptions = cluster.FilterExceptions{}
				s.putContainer(&replaced)
				if !job.Restore.Discard {
					r.note("the replaced container is in the trash with CTID %d", had.ID)
				} else if _, err := (SetDesired{ID: had.ID, Desired: cluster.WantDestroyed}).apply(s); err != nil {
					return err
				}
			}
		}
		r.setAddresses(had.ID, func(cluster.NIC) []string { return []string{noAddress} })
		s.exchangeMACs(had.ID, r.op.Container)
	}
	r.setAddresses(r.op.Container, func(nic cluster.NIC) []string {
		if i := slices.IndexFunc(had.AllNICs(),
			func(o cluster.NIC) bool { return o.Name == nic.Name && o.Network == nic.Network }); i >= 0 {
			nic = had.AllNICs()[i]
		}
		if len(nic.AddressRequest()) == 0 {
			return nil // whatever the network has
		}
		return s.similarAddresses(nic, true)
	})
	// The original gets other addresses, so that it is usable if it comes back from the trash.
	before := *s
	r.setAddresses(had.ID, func(nic cluster.NIC) []string {
		return s.similarAddresses(had.AllNICs()[slices.IndexFunc(had.AllNICs(),
			func(o cluster.NIC) bool { return o.Name == nic.Name })], false)
	})
	if s.checkProjects(&before, nil) != nil {
		*s = before
	}
	for _, name := range slices.Sorted(maps.Keys(job.Volumes)) {
		restored := s.volumes[cluster.Qualify(job.Project, job.Volumes[name])]
		old := s.volumes[cluster.Qualify(job.Project, name)]
		if restored == old {
			continue
		}
		if old != nil {
			user := s.volumeUser(old, 0, false)
			inUse := user != nil && !user.InTrash()
			if inUse || !had.MountsVolume(old, false) {
				r.note("volume %s is restored as %s", name, restored.Name)
				continue
			}
			r.renameVolume(old, r.derive(name, "replaced"))
			if !had.Drops(old) {
				r.note("the replaced volume %s is now named %s; "+
					"delete it with 'vzcluster volume rm' once the trash is empty", name, r.derive(name, "replaced"))
			}
		}
		r.renameVolume(restored, name)
	}
	ct := *s.Container(r.op.Container)
	ct.Disabled = ct.Disabled || had.Disabled // it may have been set during the restore
	_, name := cluster.SplitName(job.Name, "")
	if o := s.containers.named(ct.Project, name); o != nil {
		r.note("it is named %s, because container %d has taken the name %s", ct.Name, o.ID, name)
	} else {
		ct.Name = name
	}
	r.publish(&ct, had.Ports)
	s.putContainer(&ct)
	return nil
}

// setAddresses replaces the addresses of the inherited interfaces of a container, if it exists. An interface whose
// request cannot be met gets none.
func (r restorer) setAddresses(id int, request func(cluster.NIC) []string) {
	old := r.s.Container(id)
	if old == nil {
		return
	}
	for _, nic := range old.AllNICs() {
		if !slices.Contains(r.op.Backup.Restore.Inherit, nic.Name) {
			continue
		}
		ct := *r.s.Container(id)
		ip := strings.Join(request(nic), ",")
		nic.Addresses = []string{}
		nic.DHCP = false
		if granted, err := r.s.requestAddresses(&ct, nic, ip); err == nil {
			nic = granted
		}
		ct.PutNIC(nic)
		r.s.putContainer(&ct)
	}
}
