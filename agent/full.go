package agent

import (
	"context"
	"net/http"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// handleFull names this host if its replica takes no entries for want of room.
func (m *member) handleFull(http.ResponseWriter, *http.Request) (any, error) {
	if m.store.Full() {
		return []string{m.name}, nil
	}
	return []string{}, nil
}

// withoutRoom names the voters whose disks are full, if that is why nobody leads: with too few of them up, room does not help.
func (m *member) withoutRoom(ctx context.Context) []string {
	if !m.quorumWithout("") {
		return nil
	}
	var voters []*cluster.Host
	for _, h := range m.store.State().Hosts() {
		if h.Voter {
			voters = append(voters, h)
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dialTimeout) // who asks may have given up the leader already
	defer cancel()
	return gather[string](ctx, m, voters, api.RoutePeerDiskFull, "a host does not say whether its disk is full")
}

// errNoLeader is what a request gets when no leader answered for it in time: because of a full disk, or of hosts that are down.
func (m *member) errNoLeader(ctx context.Context) error {
	if full := m.withoutRoom(ctx); len(full) > 0 {
		return errDiskFull(full...)
	}
	return errNoQuorum()
}

// errLeaderLost is what a request gets that a leader has not answered, though it may have carried it out.
func (m *member) errLeaderLost(ctx context.Context, leader string) error {
	const look = "look with 'vzcluster status' whether it took effect before you try again"
	if full := m.withoutRoom(ctx); len(full) > 0 {
		return api.Errorf(api.CodeNoQuorum, "free some room there, and "+look, "%v", errDiskFull(full...).Message)
	}
	return api.Errorf(api.CodeNoQuorum, look, "the leader %s was lost while it worked on the request", leader)
}

func errDiskFull(hosts ...string) *api.Error {
	return api.Errorf(api.CodeNoQuorum, "free some room there: the cluster goes on by itself then",
		"nothing can be changed: the disk of %s is full", strings.Join(hosts, " and of "))
}

// errFreeFirst is what a request gets that frees no room, when the disk of the only voter is full.
func errFreeFirst(host string) *api.Error {
	return api.Errorf(api.CodeNoQuorum, "'destroy --now', 'trash empty', 'snapshot rm', 'template rm' and 'migrate' work",
		"only what frees room can be done: the disk of %s is full", host)
}
