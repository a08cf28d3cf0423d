package scheduler

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Estimates for a container that has never been migrated.
const (
	assumedRate     = 100 << 20 // bytes per second; same as in package migrate
	assumedDowntime = 1000.0    // milliseconds; same as in package migrate
	downtimePerMiB  = 2.0       // milliseconds to dump and restore unmeasured memory
)

// One percentage point of gain pays for this many seconds of copying, or milliseconds of downtime.
const (
	secondsPerPoint  = 300
	downtimePerPoint = 3000
)

// defaultGain is the default minimum net gain of a move, in percentage points.
const defaultGain = 1.0

// cost predicts the cost of a container's next migration from its last one.
func (s Snapshot) cost(c cluster.Container) cluster.MoveCost {
	last := s.LastMoves[c.ID]
	cost := cluster.MoveCost{Assumed: last == nil}
	rate := float64(assumedRate)
	memory := int64(0)
	dirty := 0.0
	if last != nil && last.Bytes > 0 && last.TotalMS > last.DowntimeMS {
		rate = max(float64(last.Bytes)/(last.TotalMS/1000), 1<<20)
	}
	if last != nil {
		cost.Bytes = last.Layer
	}
	if c.State == cluster.Running {
		memory = c.Limits.RAM
		cost.DowntimeMS = PredictDowntime(last, 0) // growth is no reason not to try; it is measured before the freeze
		if last != nil && last.Memory > 0 {
			memory = min(memory, last.Memory)
			dirty = last.DirtyRate
		}
		memory = cmp.Or(s.Uses[c.ID].Memory, memory)
	}
	cost.Bytes += memory
	cost.Seconds = float64(cost.Bytes) / rate
	if memory > 0 { // dirtied pages are sent again
		again := min(dirty/rate, maxDirtyShare)
		cost.Seconds /= 1 - again
		cost.Bytes += int64(cost.Seconds * rate * again)
	}
	return cost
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
	cost := s.cost(c)
	if c.State != cluster.Running || c.Rules.MaxDowntimeMS == 0 || cost.DowntimeMS <= float64(c.Rules.MaxDowntimeMS) {
		return ""
	}
	measured := "based on its last migration"
	if cost.Assumed {
		measured = "estimated; it has never been migrated"
	}
	return fmt.Sprintf("its predicted downtime of %s (%s) exceeds --max-downtime %s", millis(cost.DowntimeMS), measured,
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
		if ago := s.Now.Sub(e.At); e.What == cluster.EventMoved && ago < cooldown {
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
