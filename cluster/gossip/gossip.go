// Package gossip tracks which agents appear to be alive, using hashicorp/memberlist.
//
// It owns only hints; the replicated state decides ownership, placement and membership. The one rule for callers: rely
// on gossip only where a wrong answer costs time, never data.
package gossip

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/vzcluster/vzcluster/cluster"
)

// Timing, chosen to detect a dead host on a LAN in about three seconds.
const (
	probeInterval = 500 * time.Millisecond
	probeTimeout  = 300 * time.Millisecond
	suspicion     = 2 // probe intervals until a suspect counts as dead
	rejoinFast    = time.Second
	rejoinSlow    = 10 * time.Second
	reclaimAfter  = time.Millisecond      // until a dead host may come back under another address
	refuteTime    = 50 * time.Millisecond // time for a host to refute its death
	leaveTimeout  = time.Second
)

// Meta is the metadata that a host announces.
type Meta struct {
	API     string `json:"a,omitempty"` // host:port of API, raft and migration
	Version string `json:"v,omitempty"`
	Kernel  string `json:"k,omitempty"` // boot ID; equal for all hosts of a lab
	Health  Health `json:"h,omitzero"`
}

// Health is what a host reports about its ability to follow the replicated log.
type Health struct {
	Leads       bool   `json:"l,omitempty"`
	Unreachable string `json:"u,omitempty"` // the leader, if the host cannot connect to it
	Reason      string `json:"r,omitempty"` // why the host is unhealthy; empty if it is healthy
	Outbound    bool   `json:"o,omitempty"` // the reason is a failure to connect, which may be the leader's fault
	Follows     bool   `json:"f,omitempty"` // the host follows the log despite the reason
}

func (m Meta) encode() ([]byte, error) {
	b, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("failed to encode the gossip metadata: %w", err)
	}
	if len(b) > memberlist.MetaMaxSize {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"the gossip metadata has %d bytes, but the limit is %d; use shorter addresses",
			len(b), memberlist.MetaMaxSize)
	}
	return b, nil
}

// Config configures this host's gossip.
type Config struct {
	Name      string
	Bind      string // IP:port to listen on, UDP and TCP; port 0 selects a free one
	Advertise string // IP:port that the others see, empty: Bind
	Key       []byte // 16, 24 or 32 bytes that all hosts share
	OtherKey  []byte // also accepted, if set
	Seeds     func() []string
	Meta      Meta
	Clock     Clock // gets the time of each host that answers a probe; may be nil
	Log       *slog.Logger
}

// Member is a host known to gossip.
type Member struct {
	Name    string
	Address string // host:port of gossip
	Alive   bool
	Meta    Meta
}

// Gossip is this host's gossip node. It is safe for concurrent use.
type Gossip struct {
	cfg       Config
	list      *memberlist.Memberlist
	keyring   *memberlist.Keyring
	cancel    context.CancelFunc
	joiner    sync.WaitGroup
	listening chan struct{} // closed when list is set
	announce  chan struct{} // signals new metadata to keepAnnouncing

	stopOnce sync.Once
	stopErr  error

	mu       sync.Mutex
	meta     []byte
	members  map[string]Member
	versions map[string]int // number of memberlist events per host
	changed  chan struct{}  // closed and replaced at every change
}

// Start listens for gossip and keeps joining the seeds that are missing. The caller must Close the result.
func Start(cfg Config) (*Gossip, error) {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)).With("part", "gossip")
	meta, err := cfg.Meta.encode()
	if err != nil {
		return nil, err
	}
	g := &Gossip{
		cfg: cfg, meta: meta, members: map[string]Member{}, versions: map[string]int{},
		changed: make(chan struct{}), listening: make(chan struct{}), announce: make(chan struct{}, 1),
	}
	mc, err := g.config()
	if err != nil {
		return nil, err
	}
	if err = listen(mc); err == nil {
		if g.list, err = memberlist.Create(mc); err != nil {
			_ = mc.Transport.Shutdown()
		}
	}
	if err != nil {
		return nil, fmt.Errorf("failed to listen for gossip on %s: %w", cfg.Bind, err)
	}
	close(g.listening)
	ctx, cancel := context.WithCancel(context.Background())
	g.cancel = cancel
	g.joiner.Go(func() { g.keepJoining(ctx) })
	g.joiner.Go(func() { g.keepAnnouncing(ctx) })
	return g, nil
}

func (g *Gossip) config() (*memberlist.Config, error) {
	c := memberlist.DefaultLANConfig()
	c.Name = g.cfg.Name
	var err error
	if c.BindAddr, c.BindPort, err = splitAddress(g.cfg.Bind); err != nil {
		return nil, err
	}
	c.AdvertisePort = c.BindPort
	if g.cfg.Advertise != "" {
		if c.AdvertiseAddr, c.AdvertisePort, err = splitAddress(g.cfg.Advertise); err != nil {
			return nil, err
		}
	}
	if !slices.Contains([]int{16, 24, 32}, len(g.cfg.Key)) {
		return nil, cluster.Refuse(cluster.ErrInvalid, "the gossip key has %d bytes; it must have 16, 24 or 32",
			len(g.cfg.Key))
	}
	if g.keyring, err = memberlist.NewKeyring(nil, g.cfg.Key); err == nil {
		err = g.SetKeys(g.cfg.Key, g.cfg.OtherKey)
	}
	if err != nil {
		return nil, err
	}
	c.Keyring = g.keyring
	c.ProbeInterval = probeInterval
	c.ProbeTimeout = probeTimeout
	c.GossipInterval = probeInterval / 2 // every other round shares its wake-up with a probe
	c.EnableCompression = false          // it would allocate 64 KiB for each packet, to save a few bytes
	c.SuspicionMult = suspicion
	c.SuspicionMaxTimeoutMult = 2
	c.AwarenessMaxMultiplier = 3
	c.PushPullInterval = 15 * time.Second
	c.TCPTimeout = 3 * time.Second
	c.DeadNodeReclaimTime = reclaimAfter
	c.Delegate = &delegate{g}
	c.Events = &events{g}
	if g.cfg.Clock != nil {
		c.Ping = timeExchange{g.cfg.Clock}
	}
	c.LogOutput = newLogWriter(g.cfg.Log)
	return c, nil
}

// SetKeys makes gossip send with key, and accept only that and other, which may be empty. Calls must not overlap.
func (g *Gossip) SetKeys(key, other []byte) error {
	err := g.keyring.AddKey(key)
	if err == nil {
		err = g.keyring.UseKey(key)
	}

	// Remove from the end: removing any other key changes a slice that memberlist reads without a lock.
	for keys := g.keyring.GetKeys(); err == nil && len(keys) > 1; keys = g.keyring.GetKeys() {
		if len(keys) == 2 && bytes.Equal(keys[1], other) {
			break
		}
		err = g.keyring.RemoveKey(keys[len(keys)-1])
	}
	if err == nil && len(other) > 0 {
		err = g.keyring.AddKey(other)
	}
	if err != nil {
		return fmt.Errorf("failed to change the gossip keys: %w", err)
	}
	return nil
}

func splitAddress(address string) (host string, port int, err error) {
	host, text, err := net.SplitHostPort(address)
	if err == nil {
		port, err = strconv.Atoi(text)
	}
	validHost := host == "" || net.ParseIP(host) != nil
	validPort := port >= 0 && port <= 65535
	if err != nil || !validHost || !validPort {
		return "", 0, cluster.Refuse(cluster.ErrInvalid, "invalid gossip address %q; use IP:port", address)
	}
	return cmp.Or(host, "0.0.0.0"), port, nil
}

// keepJoining joins missing seeds, often until it finds another host and then occasionally. Otherwise a long network
// partition would never heal.
func (g *Gossip) keepJoining(ctx context.Context) {
	for {
		for _, address := range g.missing() {
			if ctx.Err() != nil || g.aliveAt(address) { // one exchange usually reveals all other hosts
				continue
			}
			if _, err := g.list.Join([]string{address}); err != nil {
				g.cfg.Log.Debug("failed to join a host", "address", address, "err", err)
			}
		}
		wait := rejoinSlow
		if g.list.NumMembers() < 2 {
			wait = rejoinFast
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
	}
}

// missing returns the seeds that are not the address of a live member.
func (g *Gossip) missing() []string {
	if g.cfg.Seeds == nil {
		return nil
	}
	skip := map[string]bool{"": true, g.cfg.Advertise: true}
	for _, m := range g.Members() {
		skip[m.Address] = skip[m.Address] || m.Alive
	}
	return slices.DeleteFunc(slices.Clone(g.cfg.Seeds()), func(s string) bool { return skip[s] })
}

// aliveAt reports whether a live member has a gossip address.
func (g *Gossip) aliveAt(address string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, m := range g.members {
		if m.Alive && m.Address == address {
			return true
		}
	}
	return false
}

// Contact exchanges state with the host at a gossip address, in the background, until it is seen alive.
func (g *Gossip) Contact(address string) {
	g.verifyDead(address, func() bool { return g.aliveAt(address) })
}

// Address returns the advertised host:port.
func (g *Gossip) Address() string { return g.list.LocalNode().Address() }

// Members returns all hosts seen since Start, including this one, sorted by name.
func (g *Gossip) Members() []Member {
	g.mu.Lock()
	defer g.mu.Unlock()
	members := make([]Member, 0, len(g.members))
	for _, m := range g.members {
		members = append(members, m)
	}
	slices.SortFunc(members, func(a, b Member) int { return strings.Compare(a.Name, b.Name) })
	return members
}

// Alive reports whether a host seems to be alive.
func (g *Gossip) Alive(name string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.members[name].Alive
}

// MetaOf returns a host's metadata, or the zero Meta for an unknown host.
func (g *Gossip) MetaOf(name string) Meta {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.members[name].Meta
}

// Changed returns a channel that is closed at the next change of Members. To miss nothing, take the channel first.
func (g *Gossip) Changed() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.changed
}

// SetHealth updates this host's health in its metadata, and broadcasts a change in the background. It shortens a reason
// that does not fit.
func (g *Gossip) SetHealth(h Health) {
	g.mu.Lock()
	defer g.mu.Unlock()
	var meta Meta
	if json.Unmarshal(g.meta, &meta) != nil || meta.Health == h {
		return
	}
	meta.Health = h
	b, err := meta.encode()
	for ; err != nil && len(meta.Health.Reason) > 1; b, err = meta.encode() {
		meta.Health.Reason = meta.Health.Reason[:len(meta.Health.Reason)-1]
	}
	if err != nil || bytes.Equal(b, g.meta) {
		return
	}
	g.meta = b
	select {
	case g.announce <- struct{}{}:
	default:
	}
}

// keepAnnouncing broadcasts the metadata after each SetHealth. Concurrent broadcasts could arrive in the wrong order.
func (g *Gossip) keepAnnouncing(ctx context.Context) {
	for {
		select {
		case <-g.announce:
			_ = g.list.UpdateNode(time.Millisecond) // the broadcast continues after the timeout
		case <-ctx.Done():
			return
		}
	}
}

// Close announces that this host is leaving and stops gossip. It is idempotent.
func (g *Gossip) Close() error { return g.stop(true) }

func (g *Gossip) stop(leave bool) error {
	g.stopOnce.Do(func() {
		g.cancel()
		g.joiner.Wait()
		if leave && g.list.NumMembers() > 1 {
			if err := g.list.Leave(leaveTimeout); err != nil {
				g.cfg.Log.Debug("failed to announce that this host is leaving", "err", err)
			}
		}
		g.stopErr = g.list.Shutdown()
	})
	return g.stopErr
}

// record stores a memberlist event. It verifies a reported death first: the suspicion against a restarted agent can
// expire after the agent is back, and a plan made at that moment would omit the host.
func (g *Gossip) record(n *memberlist.Node, alive bool) {
	m := Member{Name: n.Name, Address: n.Address(), Alive: alive}
	if err := json.Unmarshal(n.Meta, &m.Meta); err != nil && len(n.Meta) > 0 {
		g.cfg.Log.Warn("failed to decode a host's gossip metadata", "host", n.Name, "err", err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.versions[m.Name]++
	if alive || m.Name == g.cfg.Name {
		g.set(m)
		return
	}
	version := g.versions[m.Name]
	refuted := func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.versions[m.Name] != version
	}
	go func() {
		select {
		case <-g.verifyDead(m.Address, refuted):
		case <-time.After(probeInterval):
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.versions[m.Name] == version {
			g.set(m)
		}
	}()
}

// verifyDead exchanges state with a host that was declared dead. The first exchange informs it, and later ones fetch
// its refutation. A ping is unsuitable because it piggybacks, and so uses up, broadcasts queued for live hosts.
//
// It stops as soon as refuted reports true. Each exchange carries all members, and every host verifies every death.
func (g *Gossip) verifyDead(address string, refuted func() bool) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		<-g.listening
		for i := range 3 {
			time.Sleep(time.Duration(i) * refuteTime)
			if refuted() {
				return
			}
			if _, err := g.list.Join([]string{address}); err != nil {
				return
			}
		}
	}()
	return done
}

// set stores a member and signals the change. The caller must hold mu.
func (g *Gossip) set(m Member) {
	if g.members[m.Name] == m {
		return
	}
	g.members[m.Name] = m
	close(g.changed)
	g.changed = make(chan struct{})
}
