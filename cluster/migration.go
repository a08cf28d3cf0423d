package cluster

import (
	"slices"
	"strings"
	"time"
)

// Migration modes. Near-live and offline stop the processes and start the container on the target from disk. Near-live
// copies most of the layer before it stops them; offline stops them first.
const (
	ModeLive     = "live"
	ModeNearLive = "near-live"
	ModeOffline  = "offline"
	// ModePostCopy is live, but copies most memory after the container resumes on the target. Until that is complete, a
	// failure of either host loses the memory.
	ModePostCopy = "post-copy"
)

// IsLiveMode reports whether the container's processes survive a migration in this mode.
func IsLiveMode(mode string) bool { return mode == ModeLive || mode == ModePostCopy }

// Modes lists the migration modes.
func Modes() []string { return []string{ModeLive, ModePostCopy, ModeNearLive, ModeOffline} }

// MoveResult holds the measurements of a migration.
type MoveResult struct {
	From       string  `json:"from"`
	To         string  `json:"to"`
	Mode       string  `json:"mode"`
	DowntimeMS float64 `json:"downtime_ms"`
	TotalMS    float64 `json:"total_ms"`
	Bytes      int64   `json:"bytes"` // on the network, after compression
	Phases     []Phase `json:"phases"`
	Restarted  bool    `json:"restarted,omitempty"` // a fault lost the memory, so it was restarted from disk
	// why the container, which has moved, does not boot on the target
	StartFailure string `json:"start_failure,omitempty" since:"3"`
	// the parts of the downtime in a near-live or offline migration of a running container
	Restart *RestartTimes `json:"restart,omitempty"`
	// the longest time for which the container's writes waited outside the downtime; 0 unless it exceeds the downtime
	WriteWaitMS int64 `json:"write_wait_ms,omitempty" since:"3"`
	// container processes that the OOM killer killed during the migration
	OOMKills int64 `json:"oom_kills,omitempty"`

	// datagrams that were queued in the container and are lost
	DroppedDatagrams int64 `json:"dropped_datagrams,omitempty"`

	PredictedMS float64 `json:"predicted_ms,omitempty"` // downtime predicted just before the freeze
	FixedMS     float64 `json:"fixed_ms,omitempty"`     // part of the downtime that is independent of memory size
	// downtime due to memory size and dirty pages, which post-copy avoids
	MemoryMS      float64 `json:"memory_ms,omitempty"`
	MaxDowntimeMS int64   `json:"max_downtime_ms,omitempty"` // the requested limit

	// Inputs for predicting the next migration.
	Memory    int64   `json:"memory,omitempty"`     // bytes of memory in use
	Layer     int64   `json:"layer,omitempty"`      // bytes of files sent
	DirtyRate float64 `json:"dirty_rate,omitempty"` // bytes of memory dirtied per second during the copy
}

// RestartTimes divides the downtime of a migration that restarts its container. That downtime lasts from the request to
// shut down until the end of the boot.
type RestartTimes struct {
	ShutdownMS float64 `json:"shutdown_ms"`
	TransferMS float64 `json:"transfer_ms"` // the remaining copy and the commit
	BootMS     float64 `json:"boot_ms"`
	// false: the downtime ends before the boot does, because that took too long or the init does not report its end
	Booted bool `json:"booted"`
}

// AddWriteWait sets WriteWaitMS if a running container's writes have waited for longer than its downtime.
func (r *MoveResult) AddWriteWait(waited time.Duration) {
	if r.DowntimeMS > 0 && float64(waited.Milliseconds()) > r.DowntimeMS {
		r.WriteWaitMS = waited.Milliseconds()
	}
}

// DowntimeIsPartial reports whether DowntimeMS leaves out the end of a boot.
func (r MoveResult) DowntimeIsPartial() bool { return r.Restart != nil && !r.Restart.Booted }

// Phase is one timed part of a migration.
type Phase struct {
	Name string  `json:"name"`
	MS   float64 `json:"ms"`
}

// StepSeparator is in the name of a Phase that is one step of the dump or the restore, as in "dump: save cgroups". Such
// steps overlap with each other and with the other phases.
const StepSeparator = ": "

// WithoutSteps returns a copy of r without the steps of the dump and the restore, or nil if r is nil.
func (r *MoveResult) WithoutSteps() *MoveResult {
	if r == nil {
		return nil
	}
	isStep := func(p Phase) bool { return strings.Contains(p.Name, StepSeparator) }
	brief := *r
	brief.Phases = slices.DeleteFunc(slices.Clone(r.Phases), isStep)
	return &brief
}

// Progress lists the stages that a migration has started; the last one is current. The source keeps it outside the
// replicated state.
type Progress struct {
	Stages []Stage `json:"stages"`
}

// Stage is one part of a running migration.
type Stage struct {
	Name  string `json:"name"`            // for display
	Bytes int64  `json:"bytes,omitempty"` // sent so far, before compression
	Of    int64  `json:"of,omitempty"`    // estimated total; 0: unknown
}
