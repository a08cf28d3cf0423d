package state

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// InitCluster stores the settings and the first host, and returns the *Host. It is idempotent for the same cluster ID,
// and fails with ErrConflict for another.
type InitCluster struct {
	Settings cluster.Settings `json:"settings"`
	Host     cluster.Host     `json:"host"`
}

func (c InitCluster) apply(s *State) (any, error) {
	if s.settings != nil {
		if s.settings.ID == c.Settings.ID && s.hosts[c.Host.Name] != nil {
			return s.hosts[c.Host.Name], nil
		}
		return nil, cluster.Refuse(cluster.ErrConflict,
			"this host already belongs to cluster %s; a new cluster needs a host without state", s.settings.ID)
	}
	if c.Settings.ID == "" {
		return nil, cluster.Refuse(cluster.ErrInvalid, "a cluster needs an id")
	}
	if _, err := poolsOf((&cluster.Network{Pools: defaultPools(&c.Settings)})); err != nil {
		return nil, err
	}
	settings := c.Settings
	if settings.Encrypted {
		if err := c.Host.WireGuard.Check(c.Host.Name, "create an encrypted network"); err != nil {
			return nil, err
		}
		settings.MTU = c.Host.WireGuard.MTU
	}
	s.settings = &settings
	return s.addHost(c.Host)
}

// AddHost adds a host, consumes its token, and returns the *Host. It is idempotent for the same token and certificate
// serial. It fails with ErrConflict if the name or address is taken, and with ErrToken for a bad token.
type AddHost struct {
	Host    cluster.Host `json:"host"`
	TokenID string       `json:"token_id"`
	At      time.Time    `json:"at"`
}

func (c AddHost) apply(s *State) (any, error) {
	if s.settings == nil {
		return nil, errNoCluster()
	}
	t := s.tokens[c.TokenID]
	if t == nil {
		return nil, cluster.Refuse(cluster.ErrToken,
			"the cluster does not know this token; create one with 'vzcluster token create'")
	}
	if t.UsedBy != "" {
		h := s.hosts[c.Host.Name]
		if t.UsedBy == c.Host.Name && h != nil && h.Key == c.Host.Key {
			return h, nil
		}
		return nil, cluster.Refuse(cluster.ErrToken,
			"the token was already used by host %q; create another with 'vzcluster token create'", t.UsedBy)
	}
	if !c.At.Before(t.Expires) {
		return nil, cluster.Refuse(cluster.ErrToken,
			"the token expired at %s; create another with 'vzcluster token create'",
			t.Expires.UTC().Format("2006-01-02 15:04:05 UTC"))
	}
	host := c.Host
	host.Joined = c.At
	h, err := s.addHost(host)
	if err != nil {
		return nil, err
	}
	used := *t
	used.UsedBy = h.Name
	put(s, &s.tokens, used.ID, &used)
	return h, nil
}

// addHost validates and records a new host.
func (s *State) addHost(h cluster.Host) (*cluster.Host, error) {
	if err := cluster.CheckName("host", h.Name); err != nil {
		return nil, err
	}
	if s.hosts[h.Name] != nil {
		return nil, cluster.Refuse(cluster.ErrConflict,
			"host %q already exists; join under another name, or remove that host first", h.Name)
	}
	if h.State == "" {
		h.State = cluster.HostActive
	}
	if err := checkHost(&h); err != nil {
		return nil, err
	}
	if err := s.checkNewHostAddress(&h); err != nil {
		return nil, err
	}
	if err := s.CheckMayJoin(&h); err != nil {
		return nil, err
	}
	h.Labels = maps.Clone(h.Labels)
	h.Storage = nil // only AddStoragePool gives a host a storage pool
	if h.Witness {
		h.Capacity = cluster.Resources{}
	}
	s.changeSettings(func(set *cluster.Settings) { set.Trust.Version++ })
	s.putHost(&h)
	return &h, nil
}

func checkHost(h *cluster.Host) error {
	if !slices.Contains([]cluster.HostState{
		cluster.HostActive, cluster.HostCordoned, cluster.HostParking, cluster.HostParked, cluster.HostWaking,
		cluster.HostLeaving,
	}, h.State) {
		return cluster.Refuse(cluster.ErrInvalid, "invalid host state %q; use %s or %s", h.State, cluster.HostActive,
			cluster.HostCordoned)
	}
	if err := h.Power.Check(); err != nil {
		return err
	}
	if !validForHost(h.Capacity) {
		return cluster.Refuse(cluster.ErrInvalid,
			"the capacity of host %q cannot be negative, and may only include CPU, memory, disk and network", h.Name)
	}
	if !validForHost(h.Reserve) || h.MaxContainers < 0 {
		return cluster.Refuse(cluster.ErrInvalid,
			"the reserve of host %q cannot be negative, and may only include CPU, memory, disk and network", h.Name)
	}
	if h.Watts < 0 || h.Watts > cluster.MaxWatts {
		return cluster.Refuse(cluster.ErrInvalid,
			"invalid power draw of %d W for host %q; use 1 to %d, or 0 to remove it", h.Watts, h.Name, cluster.MaxWatts)
	}
	return nil
}

// validForHost reports whether r can be the capacity or the reserve of a host.
func validForHost(r cluster.Resources) bool {
	return !r.Negative() && r.Containers == 0 && r.Guaranteed == 0
}

// SetHost changes the non-nil settings of a host and returns the *Host. Capacity may drop below what is reserved; then
// nothing new fits.
type SetHost struct {
	Name          string             `json:"name"`
	Reserve       *cluster.Resources `json:"reserve"`
	MaxContainers *int64             `json:"max_containers"`
	Watts         *int64             `json:"watts,omitempty"`
	// merged; an empty value reverts to the label from agent.yaml
	Labels map[string]string `json:"labels,omitempty"`
	Power  *cluster.Power    `json:"power,omitempty"`
}

func (c SetHost) apply(s *State) (any, error) {
	old, err := s.mustHost(c.Name)
	if err != nil {
		return nil, err
	}
	h := *old
	if c.Reserve != nil {
		h.Reserve = *c.Reserve
	}
	if c.MaxContainers != nil {
		h.MaxContainers = *c.MaxContainers
	}
	if c.Watts != nil {
		h.Watts = *c.Watts
	}
	if c.Power != nil {
		h.Power = *c.Power
	}
	if len(c.Labels) > 0 {
		setUserLabels(&h, c.Labels)
	}
	if err := checkHost(&h); err != nil {
		return nil, err
	}
	if err := s.checkPowerMethod(old, &h); err != nil {
		return nil, err
	}
	if !reflect.DeepEqual(h, *old) {
		s.putHost(&h)
	}
	return s.hosts[c.Name], nil
}

// UpdateHost stores what a host reports about itself, and returns the *Host. Empty fields are unchanged; non-nil Labels
// replace the old ones. Capacity may drop below what is reserved; then nothing new fits.
type UpdateHost struct {
	Name      string            `json:"name"`
	Address   string            `json:"address"`
	Gossip    string            `json:"gossip"`
	Version   string            `json:"version"`
	Level     cluster.Level     `json:"level,omitempty"`
	Capacity  cluster.Resources `json:"capacity"`
	Labels    map[string]string `json:"labels"`
	Boot      string            `json:"boot,omitempty"`      // the agent's ID for this boot of the machine
	Orphans   *int              `json:"orphans,omitempty"`   // number of orphans
	Addresses []string          `json:"addresses,omitempty"` // as in Host
	MACs      []string          `json:"macs,omitempty"`      // as in Host; only with Addresses
	CPUClass  string            `json:"cpu_class,omitempty"`
	WireGuard cluster.WireGuard `json:"wireguard,omitzero"`

	TransferAddress *string `json:"transfer_address,omitempty" since:"3"` // "" removes it
}

func (c UpdateHost) apply(s *State) (any, error) {
	old, err := s.mustHost(c.Name)
	if err != nil {
		return nil, err
	}
	h := *old
	setNonZero(&h.Address, c.Address)
	setNonZero(&h.Gossip, c.Gossip)
	setNonZero(&h.Version, c.Version)
	setNonZero(&h.Level, c.Level)
	setNonZero(&h.Capacity, c.Capacity)
	setNonZero(&h.Boot, c.Boot)
	setNonZero(&h.CPUClass, c.CPUClass)
	setNonZero(&h.WireGuard, c.WireGuard)
	if c.TransferAddress != nil {
		h.TransferAddress = *c.TransferAddress
	}
	if c.Orphans != nil {
		h.Orphans = *c.Orphans
	}
	if len(c.Addresses) > 0 {
		h.Addresses = slices.Clone(c.Addresses)
		h.MACs = slices.Clone(c.MACs)
	}
	if c.Labels != nil {
		h.Labels = h.LabelsWith(c.Labels)
	}
	if err := checkHost(&h); err != nil {
		return nil, err
	}
	if err := s.checkHostAddress(&h); err != nil {
		return nil, err
	}

	if sameNetworking(&h, old) && sameAgent(&h, old) && sameMachine(&h, old) {
		return old, nil
	}
	s.putHost(&h)
	if h.Address != old.Address {
		s.renewNameServers()
	}
	return &h, nil
}

// sameNetworking reports whether two records of a host agree on how it is reached.
func sameNetworking(a, b *cluster.Host) bool {
	sameEndpoints := slices.Equal(a.Endpoints(), b.Endpoints()) && a.WireGuard == b.WireGuard
	return sameEndpoints && slices.Equal(a.Addresses, b.Addresses) && slices.Equal(a.MACs, b.MACs)
}

// sameAgent reports whether two records of a host agree on the version and the labels of its agent.
func sameAgent(a, b *cluster.Host) bool {
	return a.Version == b.Version && a.Level == b.Level && maps.Equal(a.Labels, b.Labels)
}

// sameMachine reports whether two records of a host agree on its hardware, its boot and its orphans.
func sameMachine(a, b *cluster.Host) bool {
	sameHardware := a.Capacity == b.Capacity && a.CPUClass == b.CPUClass
	return sameHardware && a.Boot == b.Boot && a.Orphans == b.Orphans
}

// renewNameServers makes the hosts rewrite /etc/resolv.conf in the containers that use the cluster's name servers.
func (s *State) renewNameServers() {
	for _, old := range s.Containers() {
		if len(old.NameServers) == 0 {
			ct := *old
			ct.DNSSerial++
			s.putContainer(&ct)
		}
	}
}

// setNonZero assigns v to *to unless v is zero.
func setNonZero[T comparable](to *T, v T) {
	var zero T
	if v != zero {
		*to = v
	}
}

// SetHostState cordons, activates, parks or wakes a host, and returns the *Host. Parking a host that has containers
// fails with ErrConflict.
type SetHostState struct {
	Name   string            `json:"name"`
	State  cluster.HostState `json:"state"`
	Detail string            `json:"detail,omitempty"` // reason, for display
	At     time.Time         `json:"at,omitzero"`
	// Settled makes the command fail with ErrConflict during a migration from or to the host.
	Settled bool `json:"settled,omitempty"`
}

func (c SetHostState) apply(s *State) (any, error) {
	old, err := s.mustHost(c.Name)
	if err != nil {
		return nil, err
	}
	h := *old
	h.State = c.State
	if err := checkHost(&h); err != nil {
		return nil, err
	}
	parks := c.State == cluster.HostParking || c.State == cluster.HostParked
	if parks && c.State != old.State {
		if err := s.checkParking(old); err != nil {
			return nil, err
		}
	}
	if op := s.MigrationOf(old.Name); c.Settled && op != nil {
		return nil, errHostMigrating(old.Name, op)
	}
	if c.State == cluster.HostLeaving {
		if err := s.checkLeaving(old); err != nil {
			return nil, err
		}
	}

	newDetail := c.Detail != "" && c.Detail != old.Detail
	if h.State == old.State && !newDetail {
		return old, nil
	}
	h.Since = c.At
	h.Detail = c.Detail
	s.putHost(&h)
	return &h, nil
}

// checkParking checks that a host is empty, and that the remaining hosts keep a quorum if one more fails.
func (s *State) checkParking(h *cluster.Host) error {
	if h.Witness {
		return cluster.Refuse(cluster.ErrConflict,
			"host %q cannot be parked because it is a witness; remove it with 'vzcluster host leave %s'",
			h.Name, h.Name)
	}
	if standbys := s.StandbysOn(h.Name); len(standbys) > 0 {
		return cluster.Refuse(cluster.ErrConflict,
			"host %q cannot be parked because it keeps the standby of %s; "+
				"drain it first with 'vzcluster host drain %s'", h.Name, standbys[0].Ref(), h.Name)
	}
	if waiting := s.ReplacedOn(h.Name); len(waiting) > 0 {
		return cluster.Refuse(cluster.ErrConflict,
			"host %q cannot be parked because it keeps the last standby copy of %s; "+
				"wait until 'vzcluster show %s' shows a ready standby", h.Name, waiting[0].Ref(), waiting[0].Name)
	}
	if s.Reserved(h.Name) != (cluster.Resources{}) {
		return cluster.Refuse(cluster.ErrConflict,
			"host %q cannot be parked because it is not empty; drain it first with 'vzcluster host drain %s'",
			h.Name, h.Name)
	}
	awake := 0
	for _, o := range s.hosts {
		if o.Name != h.Name && o.State.Awake() {
			awake++
		}
	}
	if least := min(cluster.VotersFor(len(s.hosts)), 3); awake < least {
		return cluster.Refuse(cluster.ErrConflict,
			"host %q cannot be parked: a cluster of %d hosts needs at least %d powered on to survive the loss of one",
			h.Name, len(s.hosts), least)
	}
	return nil
}

// checkLeaving checks that removing a host loses nothing.
func (s *State) checkLeaving(h *cluster.Host) error {
	if len(s.hosts) == 1 {
		return cluster.Refuse(cluster.ErrConflict, "host %q is the last host of the cluster", h.Name)
	}
	if owned := s.CountOn(h.Name); owned > 0 {
		return cluster.Refuse(cluster.ErrConflict,
			"host %q still has %d containers; migrate them with 'vzcluster host drain %s'", h.Name, owned, h.Name)
	}
	return s.CheckNoUnusedVolumes(h.Name)
}

// MigrationOf returns an unfinished migration from or to a host, or nil. The source of a committed migration may still
// hold memory that the container needs.
func (s *State) MigrationOf(host string) *cluster.Operation {
	for _, op := range s.Operations() {
		if op.Kind == cluster.OpMigrate && !op.Final() && involves(op, host) {
			return op
		}
	}
	return nil
}

// involves reports whether host is the source or the target of op.
func involves(op *cluster.Operation, host string) bool {
	return op.From == host || op.To == host
}

func errHostMigrating(host string, op *cluster.Operation) error {
	return cluster.Refuse(cluster.ErrConflict,
		"host %q is part of the migration of container %d; wait until it has finished", host, op.Container)
}

// SetVoter records whether a host is a raft voter, and returns the *Host.
type SetVoter struct {
	Name  string `json:"name"`
	Voter bool   `json:"voter"`
}

func (c SetVoter) apply(s *State) (any, error) {
	old, err := s.mustHost(c.Name)
	if err != nil {
		return nil, err
	}
	if old.Voter != c.Voter {
		h := *old
		h.Voter = c.Voter
		s.putHost(&h)
	}
	return s.hosts[c.Name], nil
}

// RemoveHost removes a host. It fails with ErrConflict if the host has containers or a migration. Force overrides that,
// except for an uncommitted migration.
type RemoveHost struct {
	Name  string    `json:"name"`
	Force bool      `json:"force,omitempty"` // also remove its containers
	At    time.Time `json:"at,omitzero"`
	// Lost means that the containers may still be running. The volumes that they write to stay blocked until
	// ReleaseVolumes. The result lists those volumes as []*Volume.
	Lost bool `json:"lost,omitempty"`
}

func (c RemoveHost) apply(s *State) (any, error) {
	h, err := s.mustHost(c.Name)
	if err != nil {
		return nil, err
	}
	for op := s.MigrationOf(c.Name); op != nil; op = s.MigrationOf(c.Name) {
		if !c.Force || op.Status != cluster.OpCommitted {
			return nil, errHostMigrating(c.Name, op)
		}
		done := *op // the host cannot clean up, but ownership is decided
		done.Status = cluster.OpDone
		done.Ended = c.At
		done.Error = "host " + c.Name + " was removed before it cleaned up"
		s.unlock(&done, func(*cluster.Container) {})
		s.putOperation(&done)
	}
	var kept []*cluster.Volume
	if c.Force && len(s.hosts) > 1 {
		for _, ct := range s.On(c.Name) {
			if c.Lost {
				kept = append(kept, s.markStaleWriter(ct, h)...)
			}
			removed := *ct
			if ct.Desired != cluster.WantDestroyed { // its layer becomes an orphan, and so must its volumes
				removed.DropsVolumes = false
			}
			s.remove(&removed)
		}
		s.failTasksOn(c.Name, c.At)
		s.loseVolumes(c.Name)
	}
	if err := s.checkLeaving(h); err != nil {
		return nil, err
	}
	for _, f := range s.FloatingAddresses() {
		if f.Holder == c.Name && f.Standby == "" && !c.Force { // its lease has no end
			return nil, cluster.Refuse(cluster.ErrConflict,
				"host %q has %s; drain it first with 'vzcluster host drain %s'", c.Name, f, c.Name)
		}
	}
	s.dropStandbys(c.Name)
	s.noteRemoval(h)
	drop(s, &s.hosts, c.Name)
	s.freeFloating()
	s.dropInvalidLogins()
	s.hostsChanged()
	s.containers.free.forgetAddresses()
	// The host knows the secrets.
	s.changeSettings(func(set *cluster.Settings) {
		set.Trust.Version++
		set.Trust.Due = true
	})
	s.removeTemplateCopies(c.Name)
	return kept, nil
}

// AddToken stores a join token and returns the *Token. It drops tokens that expired more than a day earlier.
type AddToken struct {
	Token cluster.Token `json:"token"`
}

func (c AddToken) apply(s *State) (any, error) {
	t := c.Token
	switch {
	case t.ID == "" || t.Hash == "":
		return nil, cluster.Refuse(cluster.ErrInvalid, "a token needs an id and the hash of its secret")
	case !t.Expires.After(t.Created):
		return nil, cluster.Refuse(cluster.ErrInvalid, "the lifetime of a token must be positive")
	case s.tokens[t.ID] != nil:
		return nil, cluster.Refuse(cluster.ErrConflict, "token %q already exists; create another", t.ID)
	}
	limit := t.Created.AddDate(0, 0, -1)
	var old []string
	for id, o := range s.tokens {
		if o.Expires.Before(limit) {
			old = append(old, id)
		}
	}
	drop(s, &s.tokens, old...)
	put(s, &s.tokens, t.ID, &t)
	return &t, nil
}

// RevokeToken removes a token.
type RevokeToken struct {
	ID string `json:"id"`
}

func (c RevokeToken) apply(s *State) (any, error) {
	if s.tokens[c.ID] == nil {
		return nil, cluster.Refuse(cluster.ErrNotFound,
			"token %q not found; 'vzcluster token ls' shows the tokens", c.ID)
	}
	drop(s, &s.tokens, c.ID)
	return nil, nil
}

// removeTemplateCopies removes a host from the templates' lists of copies.
func (s *State) removeTemplateCopies(host string) {
	for _, m := range []*map[string]*cluster.Template{&s.templates, &s.replaced} {
		for key, t := range *m {
			if !slices.Contains(t.Hosts, host) {
				continue
			}
			n := *t
			n.Hosts = slices.DeleteFunc(slices.Clone(t.Hosts), func(h string) bool { return h == host })
			put(s, m, key, &n)
		}
	}
}

// setUserLabels merges labels set by a user. An empty value removes one. A configured label that it hid returns with
// the agent's next report.
func setUserLabels(h *cluster.Host, labels map[string]string) {
	h.UserLabels = cluster.MergeLabels(h.UserLabels, labels)
	h.Labels = cluster.MergeLabels(h.Labels, labels)
	if len(h.UserLabels) == 0 {
		h.UserLabels = nil
	}
}

// CheckRunsContainers returns ErrNoFit if the named host is a witness.
func (s *State) CheckRunsContainers(host string) error {
	if h := s.hosts[host]; h != nil && h.Witness {
		return cluster.Refuse(cluster.ErrNoFit, "host %q is a witness, which only votes; choose another host", host)
	}
	return nil
}

// Workers returns the hosts that are not witnesses, sorted by name.
func (s *State) Workers() []*cluster.Host {
	return slices.DeleteFunc(s.Hosts(), func(h *cluster.Host) bool { return h.Witness })
}
