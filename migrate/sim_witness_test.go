package migrate

import (
	"fmt"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// witness is an outside observer. It plays the container's client and counts the container's starts.
type witness struct {
	violations []string
	lineage    int  // of the memory; every start from disk begins a new one
	acked      int  // highest counter acknowledged to the client
	ackedBy    int  // by which lineage
	synced     int  // highest counter acknowledged as durable
	excused    int  // memory losses that need no report: a power loss or a stop
	loseNext   int  // replies of the leader to lose
	killed     bool // a fault has killed the container's init
	// Post-copy may lose the memory after a fatal fault, or if hosts are unreachable or stalled for too long.
	costly bool
	apart  time.Duration
	sudden bool // a copy will die together with its agent just after it resumes
	late   int  // connections that will break during post-copy
}

// maxOutage is the total time for which hosts may be unreachable without a loss of memory.
const maxOutage = 10 * time.Second

func (s *sim) violate(format string, args ...any) {
	v := fmt.Sprintf(format, args...)
	s.logf("VIOLATION: %s", v)
	s.violations = append(s.violations, v)
}

// checkInvariants checks what must hold at every instant.
func (s *sim) checkInvariants() {
	able, owner := 0, s.container().Host
	durable := -1
	for _, h := range s.hosts {
		if h.able() {
			able++
			if h.name != owner {
				s.violate("the copy on %s can run, the owner is %s", h.name, owner)
			}
		}
		if h.able() && h.ct.zeros {
			s.violate("the copy on %s can run, and its missing pages read as zeros", h.name)
		}
		if h.ct != nil && h.open && h.name != owner {
			s.violate("the copy on %s is connected, the owner is %s", h.name, owner)
		}
		if l := h.layer; l != nil && l.durable {
			durable = max(durable, l.durableN)
		}
	}
	if able > 1 {
		s.violate("two copies run")
	}
	if durable < s.synced {
		s.violate("the highest durable counter is %d, but %d was acknowledged", durable, s.synced)
	}
}

// tick lets a running copy do one step: increment the counter, write it, and acknowledge it to the client.
func (s *sim) tick(h *simHost) {
	if !h.able() {
		return
	}
	if h.ct.lacks && s.chance(50) {
		return // it waits for a page
	}
	l := h.layer
	if l == nil || !l.base {
		s.violate("the copy on %s runs without its whole layer", h.name)
		return
	}
	if l.n != h.ct.n {
		s.violate("the copy on %s has written %d, its disk has %d", h.name, h.ct.n, l.n)
		return
	}
	h.ct.n++
	l.n++
	if !h.open {
		return
	}
	if h.ct.lineage < s.ackedBy || h.ct.lineage == s.ackedBy && h.ct.n <= s.acked {
		s.violate("the client hears %d of lineage %d from %s after %d of lineage %d", h.ct.n, h.ct.lineage, h.name,
			s.acked, s.ackedBy)
	}
	s.acked, s.ackedBy = h.ct.n, h.ct.lineage
	if s.chance(20) { // fsync
		l.durableN, l.durable = l.n, l.durable || l.baseDurable
		s.synced = l.n
	}
}

// unsettled returns what has not settled yet, or "".
func (s *sim) unsettled() string {
	if s.migrations > 0 {
		return "a migration is to come"
	}
	return s.atRest()
}

// atRest is like unsettled, but ignores migrations that have not started.
func (s *sim) atRest() string {
	op, ct := s.operation(), s.container()
	if !op.Final() || ct.Operation != "" {
		return fmt.Sprintf("the operation is %s, the lock %q", op.Status, ct.Operation)
	}
	for _, h := range s.hosts {
		if h.agent == nil {
			return "host " + h.name + " has no agent"
		}
		if len(h.criu) > 0 {
			return "criu works on " + h.name
		}
		if left := h.disk.left(); left != "" {
			return "host " + h.name + " has left " + left
		}
		if h.name == ct.Host {
			honest := s.killed && ct.State == cluster.Failed
			if !(h.able() && h.open && h.adopted) && !honest {
				return fmt.Sprintf("the owner %s has %s", h.name, h.describe())
			}
		} else if h.ct != nil || h.layer != nil {
			return fmt.Sprintf("the loser %s has %s", h.name, h.describe())
		}
	}
	return ""
}

// account compares the reported restarts with the real ones.
func (s *sim) account() {
	restarted, starts := s.container().Restarted, s.lineage-1
	if s.mode == cluster.ModePostCopy && starts > 0 && !s.costly && s.apart < maxOutage {
		s.violate("the memory was lost, though both hosts have it and were apart for no more than %s", s.apart)
	}
	if restarted > starts+s.excused { // the next migration reports a restart again if the start never happened
		s.violate("%d restarts are reported, there were %d", restarted, starts)
	}
	if restarted < starts-s.excused {
		s.violate("%d restarts are reported, %d starts lost the memory in a migration", restarted, starts-s.excused)
	}
}

// fault injects a random fault.
func (s *sim) fault() {
	s.faulted = time.Now()
	h := s.hosts[s.rng.IntN(2)]
	switch s.rng.IntN(16) {
	case 0, 1, 2, 3:
		s.logf("FAULT: the agent on %s dies", h.name)
		h.die()
		h.back = time.Now().Add(s.between(100*time.Millisecond, 3*time.Second))
		if s.chance(20) {
			h.back = time.Now().Add(s.between(3*time.Second, 40*time.Second))
		}
		s.faulted = h.back
		if op := s.operation(); op != nil && op.From == h.name {
			s.apart += time.Until(h.back)
		} else {
			s.costly = true
		}
	case 4, 5:
		s.logf("FAULT: %s loses power", h.name)
		s.costly = true
		h.powerLoss()
		h.back = time.Now().Add(s.between(time.Second, 20*time.Second))
		s.faulted = h.back
	case 6:
		s.breakAll()
	case 7, 8:
		s.partition()
	case 9, 10:
		s.lose()
	case 11, 12:
		s.killCRIU(h)
	case 13:
		h.fails = []string{"dump", "restore"}[s.rng.IntN(2)]
		s.logf("FAULT: the next %s on %s fails", h.fails, h.name)
	case 14:
		if h.agent != nil {
			s.logf("FAULT: the agent on %s stalls", h.name)
			h.agent.stalled = time.Now().Add(s.between(time.Second, 8*time.Second))
			s.faulted = h.agent.stalled
			s.apart += time.Until(h.agent.stalled)
		}
	case 15:
		s.killInit(h)
	}
}

func (s *sim) breakAll() {
	s.logf("FAULT: connections break")
	for _, c := range s.conns {
		c.cut()
	}
}

// breakLate breaks connections during post-copy, which evenly spread faults rarely hit.
func (s *sim) breakLate() {
	for _, h := range s.hosts {
		if h.able() && h.ct.lacks && s.late > 0 && s.chance(3) {
			s.late--
			s.faulted = time.Now()
			s.breakAll()
			synctest.Wait() // or the next event depends on how fast the agents react
		}
	}
}

// dieTogether kills a copy and its agent at another rare moment: the images still exist, and only the journal says that
// they have run.
func (s *sim) dieTogether() {
	op := s.operation()
	if !s.sudden || op == nil || op.Status != cluster.OpCommitted {
		return
	}
	if h := s.host(op.To); h.able() && s.chance(20) {
		s.sudden, s.faulted = false, time.Now()
		s.killInit(h)
		s.logf("FAULT: the agent on %s dies", h.name)
		h.die()
		synctest.Wait()
	}
}

// partition cuts links for a while. Repeated partitions model flapping.
func (s *sim) partition() {
	links := []string{"ab", "aL", "bL", "LL"}
	for range 1 + s.rng.IntN(2) {
		l := links[s.rng.IntN(len(links))]
		until := time.Now().Add(s.between(50*time.Millisecond, 3*time.Second))
		if s.chance(40) {
			until = time.Now().Add(s.between(3*time.Second, 30*time.Second))
		}
		s.logf("FAULT: the link %s is down until %v", l, until.Sub(s.began))
		s.apart += time.Until(until)
		cut := []string{l}
		if l == "LL" { // there is no leader
			cut = []string{"aL", "bL"}
		}
		for _, l := range cut {
			if !s.down[l].After(time.Now()) {
				s.downSince[l] = time.Now()
			}
			s.down[l] = until
		}
		if until.After(s.faulted) {
			s.faulted = until
		}
	}
}

// lose drops the next reply of the leader.
func (s *sim) lose() {
	s.loseNext++
	s.logf("FAULT: the leader's next reply is lost")
}

// killCRIU kills a running CRIU, or else the next one partway through.
func (s *sim) killCRIU(h *simHost) {
	s.logf("FAULT: criu on %s is killed", h.name)
	s.costly = true
	if len(h.criu) == 0 {
		h.killNext = true
		return
	}
	h.criu[0].kill()
}

// killInit kills the container's init during a migration.
func (s *sim) killInit(h *simHost) {
	if h.ct == nil || !h.able() || s.container().Operation == "" {
		return
	}
	s.logf("FAULT: the container's init on %s is killed", h.name)
	s.killed, s.costly = true, true
	s.excused++
	h.end()
}
