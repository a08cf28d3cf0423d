package state

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// StoragePool returns the named storage pool, or nil. There is no record for cluster.LocalStorage.
func (s *State) StoragePool(name string) *cluster.StoragePool { return s.storagePools[name] }

// StoragePools returns the storage pools other than cluster.LocalStorage, sorted by name.
func (s *State) StoragePools() []*cluster.StoragePool {
	return slices.SortedFunc(maps.Values(s.storagePools),
		func(a, b *cluster.StoragePool) int { return cmp.Compare(a.Name, b.Name) })
}

// ReservedIn returns the bytes that are reserved in a storage pool of a host, for display. It rounds away the single
// bytes of the disks that reserve nothing.
func (s *State) ReservedIn(host, pool string) int64 { return s.Reserved(host).Pools.In(pool) &^ 4095 }

func (s *State) hasStorage(name string) bool {
	return cluster.StoredStorage(name) == "" || s.storagePools[name] != nil
}

// ErrNoStorage returns the error for a storage pool that does not exist.
func ErrNoStorage(name string) error {
	return cluster.Refuse(cluster.ErrNotFound,
		"storage pool %q not found; 'vzcluster storage ls' shows the storage pools", name)
}

// CheckStorage checks that a project may create disks in a storage pool, which may be in its stored form. It fails with
// ErrQuota or ErrNotFound. The former does not tell whether the storage pool exists. One that is nearly full on all of
// its hosts causes ErrNoFit. So does a shared one with a warning, because it reserves no space for its disks.
func (s *State) CheckStorage(project, name string) error {
	if err := s.checkMayUseStorage(project, name); err != nil || s.storagePools[name] == nil {
		return err
	}
	why := ""
	for _, h := range s.hostList() {
		switch own := h.StorageNamed(name); {
		case own == nil:
		case own.Full, own.Warning != "" && s.IsShared(name):
			why = own.Warning
		case !s.IsShared(name):
			return nil
		}
	}
	if why != "" {
		return cluster.Refuse(cluster.ErrNoFit, "storage pool %s takes no new disks: %s", name, why)
	}
	return nil
}

func (s *State) checkMayUseStorage(project, name string) error {
	if rules := s.RulesOf(project); !rules.AllowsStorage(name) {
		return cluster.Refuse(cluster.ErrQuota,
			"project %s may not use storage pool %q; choose one of its own with --storage: %s",
			cluster.ProjectName(project), cluster.StorageName(name), strings.Join(rules.AllowedStorage, ", "))
	}
	if !s.hasStorage(name) {
		return ErrNoStorage(name)
	}
	return nil
}

// storageOfCopy returns the stored form of the storage pool for a copy of a disk that was in former. Unless the user
// has named one, the copy stays there if it may, and otherwise goes to the project's default.
func (s *State) storageOfCopy(project, named, former string) string {
	if named == "" && s.checkMayUseStorage(project, former) == nil {
		return former
	}
	return s.RulesOf(project).StorageFor(named)
}

// checkNamedStorage checks that the storage pools exist which the rules of a project name.
func (s *State) checkNamedStorage(rules cluster.ProjectRules) error {
	for _, name := range rules.NamedStorage() {
		if !s.hasStorage(name) {
			return ErrNoStorage(name)
		}
	}
	return nil
}

// withoutMissingStorage adapts a project from a backup to the storage pools of this cluster.
func (r restorer) withoutMissingStorage(p cluster.Project) cluster.Project {
	if r.s.checkNamedStorage(p.ProjectRules) == nil {
		return p
	}
	r.note("project %s no longer names the storage pools that this cluster lacks", p.Name)
	missing := func(name string) bool { return !r.s.hasStorage(name) }
	if missing(p.Storage) {
		p.Storage = ""
	}
	p.StorageQuotas = maps.Clone(p.StorageQuotas)
	maps.DeleteFunc(p.StorageQuotas, func(name string, _ int64) bool { return missing(name) })
	if len(p.StorageQuotas) == 0 {
		p.StorageQuotas = nil
	}
	restricted := len(p.AllowedStorage) > 0
	p.AllowedStorage = slices.DeleteFunc(slices.Clone(p.AllowedStorage), missing)
	if restricted && len(p.AllowedStorage) == 0 {
		p.AllowedStorage = []string{cluster.LocalStorage}
	}
	return p
}

// AddStoragePool creates a storage pool, or adds hosts to the one that has the same ID. It is idempotent.
type AddStoragePool struct {
	Pool  cluster.StoragePool            `json:"pool" since:"3"`
	Hosts map[string]cluster.HostStorage `json:"hosts" since:"3"` // by name; they have set up the storage pool
}

// Since implements cluster.Leveled.
func (AddStoragePool) Since() cluster.Level { return 3 }

func (c AddStoragePool) apply(s *State) (any, error) {
	p := c.Pool
	if err := p.Check(); err != nil {
		return nil, err
	}
	for _, o := range s.StoragePools() {
		if o.Name == p.Name && o.ID != p.ID {
			return nil, cluster.Refuse(cluster.ErrConflict,
				"storage pool %s already exists on %s; choose another name", o.Name, o.Source)
		}
		if o.Name != p.Name && o.Overlaps(&p) {
			return nil, cluster.Refuse(cluster.ErrConflict,
				"cannot use %s, because storage pool %s uses %s; use that storage pool", p.Source, o.Name, o.Source)
		}
	}
	if s.storagePools[p.Name] == nil {
		put(s, &s.storagePools, p.Name, &p)
	}
	for _, name := range slices.Sorted(maps.Keys(c.Hosts)) {
		if err := s.addHostStorage(name, &p, c.Hosts[name]); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

func (s *State) addHostStorage(host string, p *cluster.StoragePool, added cluster.HostStorage) error {
	old, err := s.mustHost(host)
	if err != nil || old.StorageNamed(p.Name) != nil {
		return err
	}
	added.Name = p.Name
	h := *old
	h.Storage = append(slices.Clone(h.Storage), added)
	slices.SortFunc(h.Storage, func(a, b cluster.HostStorage) int { return cmp.Compare(a.Name, b.Name) })
	s.putHost(&h)
	return nil
}

// DropStoragePool removes a storage pool from one host or from the cluster. It fails with ErrConflict while a
// container, a standby or a volume uses it there. A storage pool that a project names stays in the cluster.
type DropStoragePool struct {
	Name string `json:"name" since:"3"`
	Host string `json:"host,omitempty" since:"3"` // empty: the cluster
}

// Since implements cluster.Leveled.
func (DropStoragePool) Since() cluster.Level { return 3 }

func (c DropStoragePool) apply(s *State) (any, error) {
	if c.Name == cluster.LocalStorage {
		return nil, cluster.Refuse(cluster.ErrConflict,
			"the storage pool %s is the data directory of each host, and cannot be removed", c.Name)
	}
	if s.storagePools[c.Name] == nil {
		return nil, ErrNoStorage(c.Name)
	}
	if h := s.hosts[c.Host]; c.Host != "" && (h == nil || h.StorageNamed(c.Name) == nil) {
		return nil, cluster.Refuse(cluster.ErrNotFound,
			"host %q does not have storage pool %s; see 'vzcluster storage show %[2]s'", c.Host, c.Name)
	}
	if users := s.StorageUsers(c.Name, c.Host); len(users) > 0 {
		return nil, cluster.Refuse(cluster.ErrConflict,
			"storage pool %s is used by %s; move or remove them first", c.Name, listSome(users))
	}
	for _, old := range s.hostList() {
		if c.Covers(old.Name) && old.StorageNamed(c.Name) != nil {
			h := *old
			h.Storage = slices.DeleteFunc(slices.Clone(h.Storage),
				func(own cluster.HostStorage) bool { return own.Name == c.Name })
			if len(h.Storage) == 0 {
				h.Storage = nil
			}
			s.putHost(&h)
		}
	}
	if c.Host == "" {
		drop(s, &s.storagePools, c.Name)
	}
	return nil, nil
}

// Covers reports whether the command applies to a host.
func (c DropStoragePool) Covers(host string) bool { return c.Host == "" || c.Host == host }

// StorageUsers describes what needs a storage pool on a host, or in the cluster if host is empty. It visits all
// containers.
func (s *State) StorageUsers(name, host string) (users []string) {
	on := DropStoragePool{Host: host}.Covers
	for _, c := range s.list() {
		switch {
		case c.Need().Pools.In(name) == 0:
		case on(c.Host) && c.InTrash():
			users = append(users, "container "+c.Ref()+" in the trash")
		case on(c.Host):
			users = append(users, "container "+c.Ref())
		case s.claim(c).holds(host):
			users = append(users, "the copy of "+c.Ref())
		}
	}
	for _, h := range s.hostList() {
		if len(users) == 0 && on(h.Name) && s.Reserved(h.Name).Pools.In(name) != 0 {
			users = append(users, "a migration to "+h.Name)
		}
	}
	for _, v := range s.Volumes() {
		if v.Storage == name && on(v.Host) {
			users = append(users, "volume "+v.Key())
		}
	}
	for _, p := range s.Projects() {
		if host == "" && slices.Contains(p.NamedStorage(), name) {
			users = append(users, "the settings of project "+p.Name)
		}
	}
	return users
}

// ReportStorage replaces a host's record of one of its storage pools. It does nothing if the host no longer has it.
type ReportStorage struct {
	Host    string              `json:"host" since:"3"`
	ID      string              `json:"id" since:"3"` // of the storage pool
	Storage cluster.HostStorage `json:"storage" since:"3"`
}

// Since implements cluster.Leveled.
func (ReportStorage) Since() cluster.Level { return 3 }

func (c ReportStorage) apply(s *State) (any, error) {
	old, err := s.mustHost(c.Host)
	if err != nil {
		return nil, err
	}
	was := old.StorageNamed(c.Storage.Name)
	if was == nil || s.storagePools[was.Name].ID != c.ID {
		return nil, nil
	}
	now := c.Storage
	now.Fault = cluster.Shorten(now.Fault)
	now.Warning = cluster.Shorten(now.Warning)
	if now == *was {
		return nil, nil
	}
	h := *old
	h.Storage = slices.Clone(h.Storage)
	*h.StorageNamed(now.Name) = now
	s.putHost(&h)
	return nil, nil
}

// storageEvents describes the changes of a host's storage pools.
func storageEvents(old, h *cluster.Host) (events []cluster.TimelineEvent) {
	add := func(t cluster.EventType, pool, what, detail string) {
		events = append(events, cluster.TimelineEvent{
			Type: t, Host: h.Name, Message: "storage pool " + pool + " on " + h.Name + " " + what, Detail: detail,
		})
	}
	for _, now := range h.Storage {
		switch was := old.StorageNamed(now.Name); {
		case was == nil:
			add(cluster.TypeStorageAdded, now.Name, "was added", "")
		case now.Fault != "" && was.Fault == "":
			add(cluster.TypeStorageFault, now.Name, "cannot be used", now.Fault)
		case now.Fault == "" && was.Fault != "":
			add(cluster.TypeStorageRestored, now.Name, "can be used again", "")
		case now.Warning != "" && was.Warning == "":
			add(cluster.TypeStorageWarning, now.Name, "needs attention", now.Warning)
		}
	}
	for _, was := range old.Storage {
		if h.StorageNamed(was.Name) == nil {
			add(cluster.TypeStorageRemoved, was.Name, "was removed", "")
		}
	}
	return events
}
