package state

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/vzcluster/vzcluster/cluster"
)

// State is everything that the cluster has agreed on. It is immutable: Apply returns a new State that shares the
// unchanged parts, so any number of goroutines may read one without a lock.
type State struct {
	level      cluster.Level
	settings   *cluster.Settings
	hosts      map[string]*cluster.Host
	containers table
	templates  map[string]*cluster.Template // by qualified name
	replaced   map[string]*cluster.Template // by project and digest: replaced under their name, but still in use
	operations map[string]*cluster.Operation
	cloneJobs  map[string]*CloneJob // by operation
	tokens     map[string]*cluster.Token
	moves      tree[*cluster.MoveResult] // by CTID: the last finished migration
	policy     cluster.Policy
	networks   map[string]*cluster.Network // without the default one
	volumes    map[string]*cluster.Volume
	projects   map[string]*cluster.Project // the default one only if its quota was set

	users     map[string]*cluster.User
	apiTokens map[string]*cluster.APIToken // by ID
	oidc      *cluster.OIDCProvider        // nil: none

	automation *cluster.Automation // nil: none

	notificationTargets map[string]*cluster.NotificationTarget

	floating     map[string]*cluster.Floating // by network
	floatingTerm uint64                       // the highest term that a floating address ever had

	backupTargets   map[string]*cluster.BackupTarget
	backupSchedules map[string]*cluster.BackupSchedule

	snapshotSchedules map[string]*cluster.SnapshotSchedule

	storagePools map[string]*cluster.StoragePool // without the local one
	disks        map[string]*diskRecord          // by diskRecord.key

	nextID     int    // next CTID to try
	highID     int    // the highest CTID ever used
	generation uint64 // the highest generation that a removed container ever had

	tombstones []cluster.Stamp    // of the most recently deleted containers and volumes, oldest first
	abandoned  []abandonedCopy    // the latest of each container or volume on each host
	trashClock int64              // in units of TrashTick
	receipts   []*cluster.Receipt // oldest first
	endings    []ending           // oldest first

	books books

	timeline Timeline
	reported []cluster.TimelineEvent // carried by the last command, for ApplyAt

	last    *change  // latest container change
	writes  []string // projects whose objects the command being applied has written
	changed bool     // the command being applied has changed something
	// Computed lazily, once per State.
	hostList      func() []*cluster.Host
	hostAddresses func() map[netip.Addr]string
	list          func() []*cluster.Container
}

// NewState returns the empty state, before init.
func NewState() *State {
	s := &State{
		hosts:      map[string]*cluster.Host{},
		containers: newTable(),
		templates:  map[string]*cluster.Template{},
		replaced:   map[string]*cluster.Template{},
		operations: map[string]*cluster.Operation{},
		cloneJobs:  map[string]*CloneJob{},
		tokens:     map[string]*cluster.Token{},
		users:      map[string]*cluster.User{},
		apiTokens:  map[string]*cluster.APIToken{},
		moves:      newTree[*cluster.MoveResult](),
		networks:   map[string]*cluster.Network{},
		floating:   map[string]*cluster.Floating{},
		volumes:    map[string]*cluster.Volume{},
		projects:   map[string]*cluster.Project{},
		nextID:     cluster.FirstCTID,
		last:       &change{},
		timeline:   storedTimeline{}.load(),
		books:      storedBooks{}.load(),

		notificationTargets: map[string]*cluster.NotificationTarget{},

		backupTargets:   map[string]*cluster.BackupTarget{},
		backupSchedules: map[string]*cluster.BackupSchedule{},

		snapshotSchedules: map[string]*cluster.SnapshotSchedule{},

		storagePools: map[string]*cluster.StoragePool{}, disks: map[string]*diskRecord{},
	}
	s.hostsChanged()
	s.touch()
	s.changed = false
	return s
}

// Apply returns the state after a command, and the command's result. It is deterministic and has no side effects. After
// an error or a no-op, next is s itself. The result is shared and must not be modified.
func (s *State) Apply(c Command) (next *State, result any, err error) {
	defer s.refuseOnPanic(c, &next, &result, &err)
	n := *s
	n.changed = false
	n.reported = nil
	result, err = c.apply(&n)
	if err == nil && !recordsFact.In(c) {
		err = n.checkProjects(s, nil)
	}
	if err != nil {
		return s, nil, err
	}
	if !n.changed {
		return s, result, nil
	}
	n.changed = false
	n.writes = nil
	return &n, result, nil
}

var errPanicked = errors.New("an internal error has occurred in the command")

// refuseOnPanic is deferred, and turns a panic of a command into its refusal. Every replica applies the command, also
// after a restart, so the panic would stop all agents for good. A correction must still refuse that command.
func (s *State) refuseOnPanic(c Command, next **State, result *any, err *error) {
	if cause := recover(); cause != nil {
		*next = s
		*result = nil
		*err = fmt.Errorf("%w %T: %v; nothing was changed; report this as a bug", errPanicked, c, cause)
	}
}

// touch marks the state as changed and invalidates the container list.
func (s *State) touch() {
	s.changed = true
	if s.containers.byID.txn != nil {
		return // done once, at the end of the batch
	}
	containers := s.containers
	s.list = sync.OnceValue(containers.all)
}

// hostsChanged invalidates everything derived from the hosts.
func (s *State) hostsChanged() {
	hosts := s.hosts
	s.hostList = sync.OnceValue(func() []*cluster.Host {
		list := slices.Collect(maps.Values(hosts))
		cluster.SortHosts(list)
		return list
	})
	s.hostAddresses = sync.OnceValue(func() map[netip.Addr]string { return addressesOf(hosts) })
}

func (s *State) putHost(h *cluster.Host) {
	if old := s.hosts[h.Name]; old != nil {
		if !slices.Equal(old.Endpoints(), h.Endpoints()) {
			s.containers.free.forgetAddresses()
		}
	}
	put(s, &s.hosts, h.Name, h)
	s.hostsChanged()
}

// put and drop replace a map with a modified copy, so that older States keep theirs.
func put[K comparable, V any](s *State, m *map[K]V, k K, v V) {
	*m = maps.Clone(*m)
	(*m)[k] = v
	s.touch()
}

func drop[K comparable, V any](s *State, m *map[K]V, keys ...K) {
	if len(keys) == 0 {
		return
	}
	*m = maps.Clone(*m)
	for _, k := range keys {
		delete(*m, k)
	}
	s.touch()
}

// Settings returns the cluster-wide settings, or nil before init.
func (s *State) Settings() *cluster.Settings { return s.settings }

// Host returns the named host, or nil.
func (s *State) Host(name string) *cluster.Host { return s.hosts[name] }

// Hosts returns all hosts, sorted by name.
func (s *State) Hosts() []*cluster.Host { return slices.Clone(s.hostList()) }

// Container returns the container with a CTID, or nil.
func (s *State) Container(id int) *cluster.Container { return s.containers.get(id) }

// Find is FindIn without a selected project.
func (s *State) Find(ref string) *cluster.Container { return s.FindIn("", ref) }

// Containers returns all containers, sorted by CTID.
func (s *State) Containers() []*cluster.Container { return slices.Clone(s.list()) }

// On returns the containers of a host, sorted by CTID.
func (s *State) On(host string) []*cluster.Container { return s.containers.on(host) }

// Select returns the matching containers, sorted by CTID. It omits those that are in the trash, are being destroyed,
// restored or imported, or have no host yet.
func (s *State) Select(sel cluster.Selector) []*cluster.Container {
	return slices.DeleteFunc(s.Containers(), func(c *cluster.Container) bool {
		op := s.operations[c.Operation]
		restoring := op != nil && op.Kind == cluster.OpRestore
		incomplete := c.Waiting() || c.AwaitsImport() || restoring
		deleted := c.InTrash() || c.Desired == cluster.WantDestroyed
		return !sel.Matches(c) || deleted || incomplete
	})
}

// Waiting returns the containers that are waiting for capacity, sorted by CTID.
func (s *State) Waiting() []*cluster.Container { return s.containers.on("") }

// Count returns the number of containers.
func (s *State) Count() int { return s.containers.len() }

// CountOn returns the number of containers on a host.
func (s *State) CountOn(host string) int { return s.containers.usage(host).containers }

// Template returns the template with a qualified name, or nil.
func (s *State) Template(key string) *cluster.Template { return s.templates[key] }

// TemplateByDigest returns a template of any project, including a replaced one that is still in use. If it returns nil,
// no host needs a copy. Only its digest, size and hosts apply to other projects; see TemplateOf.
func (s *State) TemplateByDigest(digest string) *cluster.Template {
	for _, t := range s.Templates() {
		if t.Digest == digest {
			return t
		}
	}
	for _, key := range slices.Sorted(maps.Keys(s.replaced)) {
		if s.replaced[key].Digest == digest {
			return s.replaced[key]
		}
	}
	return nil
}

// Templates returns the templates available for new containers, sorted by project and name.
func (s *State) Templates() []*cluster.Template {
	return slices.SortedFunc(maps.Values(s.templates), func(a, b *cluster.Template) int {
		return cmp.Or(cmp.Compare(a.Project, b.Project), cmp.Compare(a.Name, b.Name))
	})
}

// LastMove returns the measurements of the container's last finished migration, or nil.
func (s *State) LastMove(ct int) *cluster.MoveResult {
	last, _ := s.moves.get(uint32Key(uint32(ct)))
	return last
}

// Token returns a join token, or nil.
func (s *State) Token(id string) *cluster.Token { return s.tokens[id] }

// Tokens returns the join tokens, sorted by creation time.
func (s *State) Tokens() []*cluster.Token {
	return slices.SortedFunc(maps.Values(s.tokens), func(a, b *cluster.Token) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.ID, b.ID))
	})
}

// Reserved returns the resources reserved on a host, including stopped containers, standbys and incoming migrations.
func (s *State) Reserved(host string) cluster.Resources { return s.containers.usage(host).reserved }

// NeedElsewhere returns what a container needs on a migration target.
func (s *State) NeedElsewhere(c *cluster.Container) cluster.Resources {
	if h := s.hosts[c.Host]; h != nil {
		return c.NeedFrom(h.Capacity.MilliCPU)
	}
	return c.Need()
}

// Policy returns the placement policy.
func (s *State) Policy() cluster.Policy { return s.policy }

// Free returns the unreserved capacity of a host. Values are negative if the capacity shrank. Cores is zero, because
// the leader checks cores before it commits and Apply does not.
func (s *State) Free(host string) cluster.Resources {
	h := s.hosts[host]
	if h == nil {
		return cluster.Resources{}
	}
	free := s.policy.Offer(h).Sub(s.Reserved(host))
	free.Cores = 0
	return free
}

// maxChanges limits the length of the change list.
const maxChanges = 1 << 14

// change records that one container was written or removed. It is a node in a list that runs backwards in time.
type change struct {
	id     int
	count  int
	before *change
}

func (s *State) recordChange(id int) {
	last := &change{id: id, count: s.last.count + 1}
	if last.count%maxChanges != 0 {
		last.before = s.last
	}
	s.last = last
}

// ChangedSince returns the containers written or removed since an earlier State, possibly with duplicates. known is
// false if earlier is too old or not an ancestor of s; then any container may have changed.
func (s *State) ChangedSince(earlier *State) (ids []int, known bool) {
	for c := s.last; c != earlier.last; c = c.before {
		if c == nil {
			return nil, false
		}
		ids = append(ids, c.id)
	}
	return ids, true
}

func (s *State) mustHost(name string) (*cluster.Host, error) {
	if h := s.hosts[name]; h != nil {
		return h, nil
	}
	return nil, cluster.Refuse(cluster.ErrNotFound, "host %q not found; 'vzcluster host ls' shows the hosts", name)
}

func (s *State) mustContainer(id int) (*cluster.Container, error) {
	if c := s.containers.get(id); c != nil {
		return c, nil
	}
	return nil, cluster.Refuse(cluster.ErrNotFound, "container %d not found; 'vzcluster ls' shows the containers", id)
}
