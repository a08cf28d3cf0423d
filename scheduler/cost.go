package scheduler

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Estimates for what has not been measured.
const (
	assumedRate     = 100 << 20 // bytes per second; same as in package migrate
	assumedDowntime = 1000.0    // milliseconds; same as in package migrate
	downtimePerMiB  = 2.0       // milliseconds to dump and restore unmeasured memory

	// DiskRate is how many bytes per second a migration is expected to read from a disk, to send or to compare them.
	DiskRate = 400 << 20
	// Seconds that a migration takes without any data, if the container runs and if it does not.
	liveOverhead, offlineOverhead = 0.5, 0.15
)

// Link is the way of migrations from one host to another.
type Link struct{ From, To string }

// Transfer is the work for the files of a container in one migration, in bytes.
type Transfer struct {
	Send    int64 `json:"send"`
	Compare int64 `json:"compare,omitempty"` // read only to find what differs
}

// Files describes what a migration of a container copies apart from the memory of its running processes.
type Files struct {
	Full   Transfer            `json:"full"`             // to a host without a copy
	Copies map[string]Transfer `json:"copies,omitempty"` // to the hosts that have a standby or a cached copy
}

// Template is what a host must fetch before it can take a container.
type Template struct {
	Size  int64    // bytes
	Hosts []string // that have it
}

// One percentage point of gain pays for this many seconds of copying, or milliseconds of downtime.
const (
	secondsPerPoint  = 300
	downtimePerPoint = 3000
)

// defaultGain is the default minimum net gain of a move, in percentage points.
const defaultGain = 1.0

// speed returns the bytes per second of a migration that has a link to itself.
func (s *Snapshot) speed(from, to string) float64 {
	speed := cmp.Or(s.Speeds[Link{from, to}], s.Speeds[Link{From: from}], s.Speeds[Link{}], assumedRate)
	if limit := s.Policy.HostRateLimit(); limit > 0 {
		return min(speed, float64(limit)/8)
	}
	return speed
}

// Cost predicts the cost of migrating a container to a host. The host "" has neither a copy nor the template.
func (s *Snapshot) Cost(c *cluster.Container, to string) cluster.MoveCost {
	files, measured := s.Files[c.ID]
	if !measured {
		files.Full.Send = s.Uses[max(c.ID, -c.ID)].Disk // a standby has the negative CTID
	}
	transfer, hasCopy := files.Copies[to]
	if !hasCopy {
		transfer = files.Full
	}
	if t := s.Templates[c.Digest]; !slices.Contains(t.Hosts, to) {
		transfer.Send += t.Size
	}
	return s.costOf(c, transfer, s.speed(c.Host, to))
}

// Returns predicts the moves that undo others soon afterwards, while their sources still have cached copies.
func (s *Snapshot) Returns(moves []cluster.Move) (back []cluster.Move) {
	byID := map[int]*cluster.Container{}
	for i := range s.Containers {
		byID[s.Containers[i].ID] = &s.Containers[i]
	}
	for _, m := range moves {
		cost := s.costOf(byID[m.Container], Transfer{}, s.speed(m.From, m.To))
		back = append(back, cluster.Move{Container: m.Container, From: m.To, To: m.From, Cost: cost})
	}
	return back
}

// costOf adds the memory of a container to the transfer of its files. The speed is in bytes per second.
func (s *Snapshot) costOf(c *cluster.Container, files Transfer, speed float64) cluster.MoveCost {
	last := s.LastMoves[c.ID]
	cost := cluster.MoveCost{Bytes: files.Send, Seconds: offlineOverhead, Assumed: last == nil}
	if c.State == cluster.Running || c.State == cluster.Migrating {
		cost.Seconds = liveOverhead
		cost.DowntimeMS = PredictDowntime(last, 0) // growth is no reason not to try; it is measured before the freeze
		memory := c.Limits.RAM
		again := 0.0 // the share of the link that dirtied pages take
		if last != nil && last.Memory > 0 {
			memory = min(memory, last.Memory)
			again = min(last.DirtyRate/speed, maxDirtyShare)
		}
		use, reported := s.Uses[c.ID]
		_, surveyed := s.Files[c.ID]
		if current := reported && surveyed; current || use.Memory > 0 { // a host reports no change below 2 MiB
			memory = use.Memory
		}
		cost.Bytes += int64(float64(memory) / (1 - again))
	}
	cost.Seconds += float64(cost.Bytes)/speed + float64(files.Compare)/DiskRate
	return cost
}

// preference returns what a target adds to the score of a host: a quarter for each halving of the usual duration, and
// less than a whole host. Small differences count nothing, because measured speeds vary.
func (s *Snapshot) preference(c *cluster.Container, to string) float64 {
	halvings := math.Log2(s.Cost(c, "").Seconds / s.Cost(c, to).Seconds)
	if math.Abs(halvings) < 0.5 {
		return 0
	}
	return min(max(halvings/4, -0.9), 0.9)
}

// swapsWithStandby reports whether a container may migrate to the host of its standby, because that is much quicker.
// The two copies then change roles.
func (s *Snapshot) swapsWithStandby(c *cluster.Container, to string) bool {
	_, hasCopy := s.Files[c.ID].Copies[to]
	return to == c.HA.Standby && c.HA.Ready && hasCopy && s.preference(c, to) > 0
}

// Duration predicts how long moves take with up to parallel at a time. The moves of one host share its link.
func Duration(moves []cluster.Move, parallel int, policy cluster.Policy) time.Duration {
	var total, longest, bytes float64
	busy := map[Link]float64{} // seconds of each host, as a source and as a target
	for _, m := range moves {
		total += m.Cost.Seconds
		bytes += float64(m.Cost.Bytes)
		onLink := m.Cost.Seconds
		if policy.MovesPerHost != 1 {
			onLink = max(onLink-liveOverhead, 0)
		}
		for _, end := range []Link{{From: m.From}, {To: m.To}} {
			longest = max(longest, busy[end]+m.Cost.Seconds)
			busy[end] += onLink
		}
	}
	if policy.MoveRate > 0 {
		longest = max(longest, bytes*8/float64(policy.MoveRate))
	}
	return millis(1000 * max(longest, total/float64(max(parallel, 1))))
}

// DescribeCost continues the summary of a plan with its data and duration. It returns "" for a plan without moves.
func DescribeCost(moves []cluster.Move, duration time.Duration) string {
	if len(moves) == 0 {
		return ""
	}
	var bytes int64
	for _, m := range moves {
		bytes += m.Cost.Bytes
	}
	return fmt.Sprintf("; it copies up to %s in about %s", cluster.Bytes(bytes), roughly(duration))
}

func roughly(d time.Duration) time.Duration {
	if d < 10*time.Second {
		return d.Round(100 * time.Millisecond)
	}
	return d.Round(time.Second)
}

// PredictDowntime returns the expected downtime of a live migration in milliseconds. last is the previous migration or
// nil, and memory is the container's current use in bytes.
func PredictDowntime(last *cluster.MoveResult, memory int64) float64 {
	perMiB := func(bytes int64) float64 { return float64(max(bytes, 0)>>20) * downtimePerMiB }
	if last == nil || last.DowntimeMS == 0 || last.Restart != nil { // a restart says nothing about a live migration
		return assumedDowntime + perMiB(memory)
	}
	downtime := max(last.DowntimeMS, last.PredictedMS) + perMiB(memory-last.Memory)
	if last.Mode == cluster.ModePostCopy {
		downtime += cmp.Or(last.MemoryMS, perMiB(last.Memory))
	}
	return downtime
}

// maxDirtyShare caps the fraction of the bandwidth assumed to go to dirtied pages.
const maxDirtyShare = 0.75

// price converts a migration's cost to percentage points of a host.
func price(c cluster.MoveCost) float64 {
	return c.Seconds/secondsPerPoint + c.DowntimeMS/downtimePerPoint
}

// OverBudget returns why a migration would exceed the container's downtime limit, or "".
func (s Snapshot) OverBudget(c cluster.Container) string {
	last := s.LastMoves[c.ID]
	downtime := PredictDowntime(last, 0)
	if c.State != cluster.Running || c.Rules.MaxDowntimeMS == 0 || downtime <= float64(c.Rules.MaxDowntimeMS) {
		return ""
	}
	measured := "based on its last migration"
	if last == nil {
		measured = "estimated; it has never been migrated"
	}
	return fmt.Sprintf("its predicted downtime of %s (%s) exceeds --max-downtime %s", millis(downtime), measured,
		millis(float64(c.Rules.MaxDowntimeMS)))
}

func millis(ms float64) time.Duration {
	return time.Duration(ms * float64(time.Millisecond)).Round(time.Millisecond)
}

// reliefCooldowns is the number of cooldowns for which a container stays after a relief. The use that made its former
// host short often comes back.
const reliefCooldowns = 4

// cooldownBlocker returns a reason if the container was migrated within the cooldown, or "".
func (s Snapshot) cooldownBlocker(c cluster.Container) string {
	if s.Cooldown <= 0 || len(c.History) == 0 {
		return ""
	}
	for _, e := range c.History {
		cooldown := s.Cooldown
		if strings.HasPrefix(e.Why, forRelief) {
			cooldown *= reliefCooldowns
		}
		if ago := cluster.Age(e.At, s.Now); e.What == cluster.EventMoved && ago < cooldown {
			return fmt.Sprintf("it was migrated %s ago, within the cooldown of %s", ago.Round(time.Second), cooldown)
		}
	}
	return ""
}

// minGain returns the minimum net gain of a move.
func (s Snapshot) minGain() float64 {
	if s.MinGain > 0 {
		return s.MinGain
	}
	return defaultGain
}
