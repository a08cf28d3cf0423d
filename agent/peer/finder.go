package peer

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/trust"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Membership is what a Finder needs to know about the cluster. Its answers may be stale.
type Membership interface {
	// State returns the local replica.
	State() *state.State
	// MayBeMember reports whether a key may be that of a host of the cluster.
	MayBeMember(name, key string) bool
	// Leader returns the name of the leader, or "", and whether it is this host.
	Leader() (name string, mine bool)
}

// greeting is both the request and the response of the exchange of addresses.
type greeting struct {
	Self   Contact   `json:"self"` // the certificate overrides its name and key
	Others []Contact `json:"others"`
}

// Finder keeps the address book current when hosts change their addresses. Only an mTLS connection with a host, in
// either direction, changes that host's entry. The replica, gossip and other hosts only suggest addresses to try.
type Finder struct {
	peers    *Client
	members  Membership
	interval time.Duration
	wake     chan struct{} // size 1, never closed

	mu      sync.Mutex
	greeted map[string]bool // hosts that have exchanged addresses with this run of the agent
	hints   map[string]bool // addresses to try in the next round
}

// NewFinder returns a Finder that searches for missing hosts at the given interval, and less often while it finds none.
func NewFinder(peers *Client, members Membership, interval time.Duration) *Finder {
	return &Finder{
		peers: peers, members: members, interval: interval, wake: make(chan struct{}, 1),
		greeted: map[string]bool{}, hints: map[string]bool{},
	}
}

const (
	maxSearchBackoff = 8  // in intervals
	maxGreetings     = 32 // at a time
)

// Run searches until ctx is done.
func (f *Finder) Run(ctx context.Context) error {
	failed := false
	for backoff := 1; ; backoff = min(backoff+1, maxSearchBackoff) {
		addresses := f.candidates()
		var round errgroup.Group
		round.SetLimit(maxGreetings)
		for _, address := range addresses {
			round.Go(func() error {
				_, _ = f.Greet(ctx, address) // hosts that are down are routine
				return nil
			})
		}
		_ = round.Wait() // always nil
		err := f.peers.Book.save()
		if err != nil && !failed {
			f.peers.log.Warn("failed to save the address book", "error", err)
		}
		pause := time.Duration(backoff) * f.interval
		failed = err != nil
		if len(addresses) == 0 {
			backoff = 1
			pause = wait.Aligned(2 * f.interval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-f.wake:
			backoff = 0
		case <-time.After(pause):
		}
	}
}

// candidates returns the addresses to greet: the hints, all that are known of a missing host, and then also that of
// one other host, which may know more. It removes former members from the address book.
func (f *Finder) candidates() []string {
	s := f.members.State()
	book := f.peers.Book
	names := map[string]bool{}
	for _, h := range s.Hosts() {
		names[h.Name] = true
	}
	leader, _ := f.members.Leader()
	for _, c := range book.Contacts() {
		if leader == "" || f.members.MayBeMember(c.Name, c.Key) { // a log that went back lacks the newest hosts
			names[c.Name] = true
		} else {
			book.remove(c.Name)
		}
	}
	delete(names, book.self.Name)
	f.mu.Lock()
	defer f.mu.Unlock()
	try := f.hints
	f.hints = map[string]bool{}
	var present []string
	for name := range names {
		record := s.Host(name)
		known := book.Locate(name, record).Address
		recorded := known
		if record != nil {
			recorded = record.Address
		}
		if f.greeted[name] && f.peers.Alive(name) && recorded == known {
			present = append(present, known)
			continue
		}
		try[known] = true
		try[recorded] = true
		try[f.peers.Gossip.MetaOf(name).API] = true
	}
	if len(present) > 0 && len(present) < len(names) {
		try[present[rand.IntN(len(present))]] = true
	}
	delete(try, "")
	delete(try, book.self.Address)
	return slices.Collect(maps.Keys(try))
}

// Greet exchanges addresses with whichever host of the cluster answers at address, and returns its name.
func (f *Finder) Greet(ctx context.Context, address string) (name string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*DialTimeout)
	defer cancel()
	conn, err := f.peers.Dial(ctx, "", address, ProtoHTTP)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	name, key, _ := Identity(conn)
	if name == f.peers.Credentials.Name {
		return name, api.Errorf(api.CodeUsage, "use the address of another host", "%s is an address of this host",
			address)
	}
	reply, err := f.exchange(conn)
	if err != nil {
		// The handshake alone proves who is there. The host's replica may be too old to know this one.
		known := f.peers.Book.Locate(name, f.members.State().Host(name))
		f.learn(Contact{name, key, address, known.Gossip})
		return name, err
	}
	f.receive(name, key, reply)
	return name, nil
}

func (f *Finder) greeting() greeting { return greeting{f.peers.Book.self, f.peers.Book.Contacts()} }

// exchange sends this host's greeting over conn and reads the response.
func (f *Finder) exchange(conn net.Conn) (reply greeting, err error) {
	raw, _ := json.Marshal(f.greeting()) // plain values always marshal
	req, err := http.NewRequest(api.RoutePeerAddresses.Method(), "https://peer"+api.RoutePeerAddresses.Path(),
		bytes.NewReader(raw))
	if err == nil {
		err = req.Write(conn)
	}
	if err != nil {
		return reply, fmt.Errorf("failed to send this host's addresses: %w", err)
	}
	res, err := http.ReadResponse(bufio.NewReader(conn), req)
	if err != nil {
		return reply, fmt.Errorf("failed to read the other host's addresses: %w", err)
	}
	defer res.Body.Close()
	if res.StatusCode/100 != 2 {
		return reply, rpc.ReadError(res)
	}
	return reply, json.NewDecoder(io.LimitReader(res.Body, 1<<20)).Decode(&reply)
}

// receive takes in the greeting of an authenticated host.
func (f *Finder) receive(name, key string, g greeting) {
	g.Self.Name = name
	g.Self.Key = key
	f.learn(g.Self)
	if !f.peers.Alive(name) {
		f.peers.Gossip.Contact(g.Self.Gossip)
	}
	s := f.members.State()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.greeted[name] {
		f.greeted[name] = true
		f.notify()
	}
	for _, c := range g.Others {
		found := f.greeted[c.Name] && f.peers.Alive(c.Name)
		if !found && c.Name != f.peers.Credentials.Name &&
			c.Address != f.peers.Book.Locate(c.Name, s.Host(c.Name)).Address {
			f.hints[c.Address] = true
		}
	}
}

// learn records where an authenticated host is.
func (f *Finder) learn(c Contact) {
	was := f.peers.Book.Locate(c.Name, f.members.State().Host(c.Name))
	c.Address = cmp.Or(c.Address, was.Address)
	f.peers.Book.put(c)
	if was.Address != c.Address && was.Address != "" {
		f.peers.log.Info("found a host at a new address", "name", c.Name, "address", c.Address, "was", was.Address)
		f.peers.Transport.CloseIdleConnections()
		f.notify()
	}
}

func (f *Finder) notify() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

// Handlers returns the handler of greetings.
func (f *Finder) Handlers() rpc.Handlers {
	return rpc.Handlers{api.RoutePeerAddresses: rpc.WithBody(func(r *http.Request, g greeting) (any, error) {
		name, key, _ := Caller(r)
		if name == f.peers.Credentials.Name || f.peers.Credentials.Judge(r.TLS.PeerCertificates) < trust.Newcomer {
			return nil, api.Errorf(api.CodeDenied, "check with 'vzcluster host ls' there whether it was removed",
				"%s does not know %s as a host of its cluster", f.peers.Credentials.Name, name)
		}
		f.receive(name, key, g)
		return f.greeting(), nil
	})}
}
