package cluster

import (
	"maps"
	"reflect"
	"slices"
)

func (c InitCluster) apply(s *State) (any, error) {
	if s.settings != nil {
		if s.settings.ID == c.Settings.ID && s.hosts[c.Host.Name] != nil {
			return s.hosts[c.Host.Name], nil
		}
		return nil, Refuse(ErrConflict, "this host already belongs to cluster %s; a new cluster needs a host without state", s.settings.ID)
	}
	if c.Settings.ID == "" {
		return nil, Refuse(ErrInvalid, "a cluster needs an id")
	}
	if _, err := (&Network{Pools: c.Settings.pools()}).parsePools(); err != nil {
		return nil, err
	}
	settings := c.Settings
	s.settings = &settings
	return s.addHost(c.Host)
}

func (c AddHost) apply(s *State) (any, error) {
	if s.settings == nil {
		return nil, errNoCluster()
	}
	t := s.tokens[c.TokenID]
	if t == nil {
		return nil, Refuse(ErrToken, "the cluster does not know this token; create one with 'vzcluster token create'")
	}
	if t.UsedBy != "" {
		h := s.hosts[c.Host.Name]
		if t.UsedBy == c.Host.Name && h != nil && h.Key == c.Host.Key {
			return h, nil
		}
		return nil, Refuse(ErrToken, "the token was already used by host %q; create another with 'vzcluster token create'", t.UsedBy)
	}
	if !c.At.Before(t.Expires) {
		return nil, Refuse(ErrToken, "the token expired at %s; create another with 'vzcluster token create'",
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
func (s *State) addHost(h Host) (*Host, error) {
	if err := CheckName("host", h.Name); err != nil {
		return nil, err
	}
	if s.hosts[h.Name] != nil {
		return nil, Refuse(ErrConflict, "host %q already exists; join under another name, or remove that host first", h.Name)
	}
	if h.State == "" {
		h.State = HostActive
	}
	if err := checkHost(&h); err != nil {
		return nil, err
	}
	if err := s.checkNewHostAddress(&h); err != nil {
		return nil, err
	}
	if h.Labels = maps.Clone(h.Labels); h.Witness {
		h.Capacity = Resources{}
	}
	s.changeSettings(func(set *Settings) { set.Trust.Version++ })
	s.putHost(&h)
	return &h, nil
}

func checkHost(h *Host) error {
	if !slices.Contains([]HostState{HostActive, HostCordoned, HostParking, HostParked, HostWaking, HostLeaving}, h.State) {
		return Refuse(ErrInvalid, "invalid host state %q; use %s or %s", h.State, HostActive, HostCordoned)
	}
	if err := h.Power.Check(); err != nil {
		return err
	}
	if h.Capacity.negative() || h.Capacity.Containers != 0 || h.Capacity.Guaranteed != 0 {
		return Refuse(ErrInvalid, "the capacity of host %q cannot be negative, and may only include CPU, memory, disk and network", h.Name)
	}
	if h.Reserve.negative() || h.Reserve.Containers != 0 || h.Reserve.Guaranteed != 0 || h.MaxContainers < 0 {
		return Refuse(ErrInvalid, "the reserve of host %q cannot be negative, and may only include CPU, memory, disk and network", h.Name)
	}
	if h.Watts < 0 || h.Watts > MaxWatts {
		return Refuse(ErrInvalid, "invalid power draw of %d W for host %q; use 1 to %d, or 0 to remove it", h.Watts, h.Name, MaxWatts)
	}
	return nil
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
		h.setUserLabels(c.Labels)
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

func (c UpdateHost) apply(s *State) (any, error) {
	old, err := s.mustHost(c.Name)
	if err != nil {
		return nil, err
	}
	h := *old
	setNonZero(&h.Address, c.Address)
	setNonZero(&h.Gossip, c.Gossip)
	setNonZero(&h.Version, c.Version)
	setNonZero(&h.Capacity, c.Capacity)
	setNonZero(&h.Boot, c.Boot)
	setNonZero(&h.CPUClass, c.CPUClass)
	if c.Orphans != nil {
		h.Orphans = *c.Orphans
	}
	if len(c.Addresses) > 0 {
		h.Addresses = slices.Clone(c.Addresses)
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
	same := h.Address == old.Address && h.Gossip == old.Gossip && h.Version == old.Version && slices.Equal(h.Addresses, old.Addresses) &&
		h.Capacity == old.Capacity && h.Boot == old.Boot && h.Orphans == old.Orphans && maps.Equal(h.Labels, old.Labels) &&
		h.CPUClass == old.CPUClass
	if same {
		return old, nil
	}
	s.putHost(&h)
	if h.Address != old.Address {
		s.renewNameServers()
	}
	return &h, nil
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
	if (c.State == HostParking || c.State == HostParked) && c.State != old.State {
		if err := s.checkParking(old); err != nil {
			return nil, err
		}
	}
	if op := s.MigrationOf(old.Name); c.Settled && op != nil {
		return nil, errHostMigrating(old.Name, op)
	}
	if c.State == HostLeaving {
		if err := s.checkLeaving(old); err != nil {
			return nil, err
		}
	}
	if h.State == old.State && (c.Detail == "" || c.Detail == old.Detail) {
		return old, nil
	}
	h.Since, h.Detail = c.At, c.Detail
	s.putHost(&h)
	return &h, nil
}

// checkParking checks that a host is empty, and that the remaining hosts keep a quorum if one more fails.
func (s *State) checkParking(h *Host) error {
	if h.Witness {
		return Refuse(ErrConflict, "host %q cannot be parked because it is a witness; remove it with 'vzcluster host leave %s'", h.Name, h.Name)
	}
	if standbys := s.StandbysOn(h.Name); len(standbys) > 0 {
		return Refuse(ErrConflict, "host %q cannot be parked because it keeps the standby of %s; drain it first with 'vzcluster host drain %s'", h.Name, standbys[0].Ref(), h.Name)
	}
	if waiting := s.ReplacedOn(h.Name); len(waiting) > 0 {
		return Refuse(ErrConflict, "host %q cannot be parked because it keeps the last standby copy of %s; wait until 'vzcluster show %s' shows a ready standby", h.Name, waiting[0].Ref(), waiting[0].Name)
	}
	if s.Reserved(h.Name) != (Resources{}) {
		return Refuse(ErrConflict, "host %q cannot be parked because it is not empty; drain it first with 'vzcluster host drain %s'", h.Name, h.Name)
	}
	awake := 0
	for _, o := range s.hosts {
		if o.Name != h.Name && o.State.Awake() {
			awake++
		}
	}
	if least := min(VotersFor(len(s.hosts)), 3); awake < least {
		return Refuse(ErrConflict, "host %q cannot be parked: a cluster of %d hosts needs at least %d powered on to survive the loss of one", h.Name, len(s.hosts), least)
	}
	return nil
}

// checkLeaving checks that removing a host loses nothing.
func (s *State) checkLeaving(h *Host) error {
	if len(s.hosts) == 1 {
		return Refuse(ErrConflict, "host %q is the last host of the cluster", h.Name)
	}
	if owned := s.CountOn(h.Name); owned > 0 {
		return Refuse(ErrConflict, "host %q still has %d containers; migrate them with 'vzcluster host drain %s'", h.Name, owned, h.Name)
	}
	return s.CheckNoUnusedVolumes(h.Name)
}

// MigrationOf returns an unfinished migration from or to a host, or nil. The source of a committed migration may still
// hold memory that the container needs.
func (s *State) MigrationOf(host string) *Operation {
	for _, op := range s.Operations() {
		if op.Kind == OpMigrate && !op.Final() && (op.From == host || op.To == host) {
			return op
		}
	}
	return nil
}

func errHostMigrating(host string, op *Operation) error {
	return Refuse(ErrConflict, "host %q is part of the migration of container %d; wait until it has finished", host, op.Container)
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

func (c RemoveHost) apply(s *State) (any, error) {
	h, err := s.mustHost(c.Name)
	if err != nil {
		return nil, err
	}
	for op := s.MigrationOf(c.Name); op != nil; op = s.MigrationOf(c.Name) {
		if !c.Force || op.Status != OpCommitted {
			return nil, errHostMigrating(c.Name, op)
		}
		done := *op // the host cannot clean up, but ownership is decided
		done.Status, done.Ended, done.Error = OpDone, c.At, "host "+c.Name+" was removed before it cleaned up"
		s.unlock(&done, func(*Container) {})
		s.finishOperation(&done)
	}
	var kept []*Volume
	if c.Force && len(s.hosts) > 1 {
		for _, ct := range s.On(c.Name) {
			if c.Lost {
				kept = append(kept, s.markStaleWriter(ct, h)...)
			}
			s.remove(ct)
		}
		s.loseVolumes(c.Name)
	}
	if err := s.checkLeaving(h); err != nil {
		return nil, err
	}
	for _, f := range s.FloatingAddresses() {
		if f.Holder == c.Name && f.Standby == "" && !c.Force { // its lease has no end
			return nil, Refuse(ErrConflict, "host %q has %s; drain it first with 'vzcluster host drain %s'", c.Name, f, c.Name)
		}
	}
	s.dropStandbys(c.Name)
	drop(s, &s.hosts, c.Name)
	s.freeFloating()
	s.dropInvalidLogins()
	s.hostsChanged()
	s.changeSettings(func(set *Settings) { set.Trust.Version, set.Trust.Due = set.Trust.Version+1, true }) // the host knows the secrets
	s.removeTemplateCopies(c.Name)
	return kept, nil
}

func (c AddToken) apply(s *State) (any, error) {
	t := c.Token
	switch {
	case t.ID == "" || t.Hash == "":
		return nil, Refuse(ErrInvalid, "a token needs an id and the hash of its secret")
	case !t.Expires.After(t.Created):
		return nil, Refuse(ErrInvalid, "the lifetime of a token must be positive")
	case s.tokens[t.ID] != nil:
		return nil, Refuse(ErrConflict, "token %q already exists; create another", t.ID)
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

func (c RevokeToken) apply(s *State) (any, error) {
	if s.tokens[c.ID] == nil {
		return nil, Refuse(ErrNotFound, "token %q not found; 'vzcluster token ls' shows the tokens", c.ID)
	}
	drop(s, &s.tokens, c.ID)
	return nil, nil
}

// removeTemplateCopies removes a host from the templates' lists of copies.
func (s *State) removeTemplateCopies(host string) {
	for _, m := range []*map[string]*Template{&s.templates, &s.replaced} {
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
