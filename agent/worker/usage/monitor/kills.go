package monitor

import (
	"fmt"
	"slices"
	"sync"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// namedKills collects the kills whose processes are known, until they are recorded. It is safe for concurrent use.
type namedKills struct {
	mu      sync.Mutex
	waiting []namedKill
}

// namedKill counts equal kills in one container.
type namedKill struct {
	container *cluster.Container
	process   string
	byHost    bool
	times     int64
}

func (n *namedKills) add(c *cluster.Container, process string, byHost bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	same := func(k namedKill) bool { return k.container.ID == c.ID && k.process == process && k.byHost == byHost }
	if i := slices.IndexFunc(n.waiting, same); i >= 0 {
		n.waiting[i].times++
		return
	}
	n.waiting = append(n.waiting, namedKill{container: c, process: process, byHost: byHost, times: 1})
}

func (n *namedKills) take() []namedKill {
	n.mu.Lock()
	defer n.mu.Unlock()
	kills := n.waiting
	n.waiting = nil
	return kills
}

// NoteKill says that the agent is about to kill a process because the host has run out of memory.
func (lw *LimitWatcher) NoteKill(c *cluster.Container, process string) {
	lw.named.add(c, process, true)
}

// recordNamedKills records the kills of the agent, and those in the kernel's log. The caller holds pollMu.
func (lw *LimitWatcher) recordNamedKills() {
	logged, _ := lw.Memory.LoggedKills() // without the log, the counters report kills without names
	for _, kill := range logged {
		for _, c := range lw.Store.State().On(lw.Host) {
			if kill.UID-c.UIDBase < cluster.UIDsPerRange {
				lw.Memory.CountLoggedKill(c.ID)
				lw.named.add(c, kill.Process, kill.ByHost)
			}
		}
	}
	for _, kill := range lw.named.take() {
		lw.record(kill.container, runtime.BeanOOM, lw.describeKill(kill), kill.times)
		lw.recordedKills[kill.container.ID] += kill.times
	}
}

// recordOtherKills takes the rise of a container's counter, and records the kills in it that had no name.
func (lw *LimitWatcher) recordOtherKills(c *cluster.Container, rise int64) {
	unnamed := rise - lw.recordedKills[c.ID]
	lw.recordedKills[c.ID] = max(-unnamed, 0) // the counter was read before these
	if unnamed > 0 {
		lw.record(c, runtime.BeanOOM, lw.describeKill(namedKill{container: c}), unnamed)
	}
}

func (lw *LimitWatcher) describeKill(kill namedKill) string {
	name := ""
	if kill.process != "" {
		name = fmt.Sprintf(": %q", kill.process)
	}
	if kill.byHost {
		return "a process was killed because its host ran out of memory" + name +
			"; add hosts, overcommit less, or raise --priority or --guarantee"
	}
	usage, _ := lw.Stats.Usage(kill.container.ID) // it may have exited
	return "a process was killed because the container ran out of memory" + name + "; raise --ram" +
		describeShmem(usage)
}

// describeShmem continues the advice after an OOM kill if much of the memory cannot be freed by killing processes.
func describeShmem(u runtime.Usage) string {
	if u.Limit == 0 || u.Shmem < u.Limit/4 {
		return ""
	}
	return fmt.Sprintf(", or delete files: shared memory and tmpfs mounts such as /dev/shm hold %d MiB", u.Shmem>>20)
}
