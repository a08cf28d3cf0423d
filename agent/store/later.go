package store

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// lastKnownReply is what a replica knows about the host that asks.
type lastKnownReply struct {
	Term       uint64               `json:"term"` // of the last entry that the replica knows to be committed
	Index      uint64               `json:"index"`
	Member     bool                 `json:"member"`
	Containers []*cluster.Container `json:"containers,omitempty"` // those that the host owns
}

func (s *Store) handleLastKnown(r *http.Request) (any, error) {
	name, key, _ := peer.Caller(r)
	state := s.State()
	reply := lastKnownReply{}
	reply.Term, reply.Index = s.node.Committed()
	if h := state.Host(name); h != nil && h.Key == key {
		reply.Member = true
		reply.Containers = state.On(name)
	}
	return reply, nil
}

// Later returns this host's containers in each state that may have followed known, which is the current replica: after
// each entry of its log that is not known to be committed, and on each reachable host that has applied more. It needs
// no leader. It fails if known is no basis for any decision, for example because this host was removed.
func (s *Store) Later(ctx context.Context, known *state.State) ([][]*cluster.Container, error) {
	if !s.Guard().Trusted() {
		return nil, errors.New("this host's raft log is outdated")
	}
	term, index := s.node.Committed()
	unconfirmed, err := s.node.Unconfirmed()
	if err != nil {
		return nil, err
	}
	var later [][]*cluster.Container
	for _, state := range unconfirmed {
		later = append(later, state.On(s.host))
	}
	for name, reply := range s.askLastKnown(ctx, known) {
		switch {
		case reply.Term < term: // that host has not applied more than this one
		case reply.Term == term && reply.Index <= index:
		case !reply.Member:
			return nil, fmt.Errorf("%s reports that this host was removed from the cluster", name)
		default:
			later = append(later, reply.Containers)
		}
	}
	select {
	case <-s.admitted:
	default:
		return nil, errors.New("the last known state does not include this host")
	}
	if s.State() != known {
		return nil, errors.New("the state has just changed")
	}
	return later, ctx.Err()
}

// askLastKnown returns the replies of the hosts that respond, by name.
func (s *Store) askLastKnown(ctx context.Context, known *state.State) map[string]lastKnownReply {
	var names []string
	for _, h := range known.Hosts() {
		names = append(names, h.Name)
	}
	for _, c := range s.peers.Book.Contacts() {
		names = append(names, c.Name)
	}
	slices.Sort(names)
	ctx, cancel := context.WithTimeout(ctx, 2*peer.DialTimeout)
	defer cancel()
	var calls sync.WaitGroup
	var mu sync.Mutex
	replies := map[string]lastKnownReply{}
	for _, name := range slices.Compact(names) {
		calls.Go(func() {
			var reply lastKnownReply
			if name != s.host && s.peers.Call(ctx, name, api.RoutePeerLastKnown, nil, &reply) == nil {
				mu.Lock()
				defer mu.Unlock()
				replies[name] = reply
			}
		})
	}
	calls.Wait()
	return replies
}
