package notify

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/gossip"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// QuorumWatcher tells the targets of the last known state when this host has no leader, and when it has one again.
// The hosts that see each other take turns in the order of their names, and each first asks the others whether they
// have told a target. A partition therefore sends one notification, even if some of its hosts cannot reach the target.
type QuorumWatcher struct {
	*Service
	file      string
	notifiers notifiers
	watch     watch
	asked     time.Time
	covered   []string // the targets that another host has told about the present loss, by identity

	mu   sync.Mutex
	told map[string]cluster.DeliveryStatus // by identity; only those with a problem
}

// NewQuorumWatcher returns a watcher that keeps what it has sent in a file, so that a restart of the agent neither
// repeats a notification nor omits its end.
func NewQuorumWatcher(s *Service, file string) *QuorumWatcher {
	w := &QuorumWatcher{Service: s, file: file}
	if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &w.told) != nil || w.told == nil {
		w.told = map[string]cluster.DeliveryStatus{}
	}
	w.notifiers = notifiers{unit: s.Unit, log: s.Log, origin: s.origin, load: w.load, save: w.save}
	return w
}

// Handlers returns the handler that the watchers of other hosts call.
func (w *QuorumWatcher) Handlers() rpc.Handlers {
	return rpc.Handlers{api.RoutePeerNotified: rpc.JSON(func(*http.Request) (any, error) {
		w.mu.Lock()
		defer w.mu.Unlock()
		told := []string{}
		for id, status := range w.told {
			if slices.ContainsFunc(status.Problems, func(p cluster.Problem) bool { return !p.Unsent }) {
				told = append(told, id)
			}
		}
		return told, nil
	})}
}

func (w *QuorumWatcher) load(t *cluster.NotificationTarget) cluster.DeliveryStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.told[identity(t)]
}

func (w *QuorumWatcher) save(_ context.Context, t *cluster.NotificationTarget, status cluster.DeliveryStatus) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.told[identity(t)] = status
	if len(status.Problems) == 0 {
		delete(w.told, identity(t))
	}
	text, err := json.Marshal(w.told)
	if err != nil {
		return err
	}
	return atomicfile.WriteFile(w.file, text, 0o600)
}

// Run watches until ctx is done.
func (w *QuorumWatcher) Run(ctx context.Context) error {
	defer w.notifiers.running.Wait()
	wait.Every(ctx.Done(), w.Unit/ticksPerUnit, func() { w.tick(ctx, time.Now()) })
	return nil
}

func (w *QuorumWatcher) tick(ctx context.Context, now time.Time) {
	s := w.Store.State()
	targets := s.NotificationTargets()
	leader, _ := w.Store.Leader()
	var fs findings
	if leader == "" {
		fs.ofQuorum(w.Host, s.Hosts(), w.Peers.Gossip.Members())
	} else {
		w.covered = nil
	}
	at := instant{now, w.Store.Date()}
	found := w.watch.markDue(fs, w.Unit, at)
	lossIsDue := len(found) > 0 && found[0].due
	if lossIsDue && now.Sub(w.asked) >= w.Unit/2 && slices.ContainsFunc(targets, w.owes) {
		w.asked = now
		others := slices.DeleteFunc(s.Hosts(), func(h *cluster.Host) bool { return h.Name == w.Host })
		ask, cancel := context.WithTimeout(ctx, max(w.Unit/2, 2*peer.DialTimeout))
		told := slices.Concat(w.covered, peer.FanOut[string](ask, w.Peers, others, api.RoutePeerNotified))
		cancel()
		slices.Sort(told)
		w.covered = slices.Compact(told)
	}
	covered := w.covered
	anotherLeads := leader != "" && leader != w.Host
	w.notifiers.start(ctx, targets, func(nt *notifier, t *cluster.NotificationTarget) {
		// If no host could report the loss while it lasted, only the next leader does so afterwards.
		if slices.Contains(covered, identity(t)) || anotherLeads {
			nt.status.Problems = slices.DeleteFunc(slices.Clone(nt.status.Problems),
				func(p cluster.Problem) bool { return p.Unsent })
			if len(nt.status.Problems) == 0 {
				nt.waiting = nil
				return
			}
		}
		nt.step(ctx, t, found, at)
	})
}

// owes reports whether a target wants to hear of the loss, and no host is known to have told it.
func (w *QuorumWatcher) owes(t *cluster.NotificationTarget) bool {
	problems := w.load(t).Problems
	unsent := len(problems) == 0 || problems[0].Unsent
	return slices.Contains(t.Topics, cluster.TopicQuorum) && !slices.Contains(w.covered, identity(t)) && unsent
}

// ofQuorum adds the finding of a host that knows no leader.
func (fs *findings) ofQuorum(host string, hosts []*cluster.Host, members []gossip.Member) {
	var reached, missing []string
	delay := 1
	led := false
	for _, h := range hosts {
		i := slices.IndexFunc(members, func(m gossip.Member) bool { return m.Name == h.Name && m.Alive })
		switch {
		case h.Name == host:
			led = led || !h.State.Awake()
		case i >= 0:
			led = led || members[i].Meta.Health.Leads // that leader reports this host as unhealthy
			reached = append(reached, h.Name)
			if h.Name < host {
				delay += 2
			}
		case h.State.Awake():
			missing = append(missing, h.Name)
		}
	}
	if led {
		delay = uncertain
	}
	fs.add(cluster.TopicQuorum, "quorum/"+host, delay, host+" has lost the quorum",
		listed("Hosts that it cannot reach", missing)+listed("Hosts that it reaches", reached)+
			"It accepts no changes, and cannot report other problems. Run 'vzcluster status' on it.")
}
