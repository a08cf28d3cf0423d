package cluster

// Totals counts the migrations and failovers to one host since it joined. It is part of the replicated state, so each
// of them counts once, whichever agents restart meanwhile. The target counts them because a source is often switched
// off right afterwards.
type Totals struct {
	Migrations [4]MigrationTotals `json:"migrations,omitzero"` // in the order of Modes
	Failovers  uint64             `json:"failovers,omitempty"`
}

// MigrationTotals counts the finished migrations of one mode.
type MigrationTotals struct {
	Done      uint64 `json:"done,omitempty"`
	Restarted uint64 `json:"restarted,omitempty"` // committed, but a fault lost the memory
	Refused   uint64 `json:"refused,omitempty"`
	Failed    uint64 `json:"failed,omitempty"`
	// Downtimes counts the measured downtimes by the first of DowntimeBoundsMS that they do not exceed. The last
	// element counts the longer ones.
	Downtimes  [12]uint64 `json:"downtimes,omitzero"`
	DowntimeMS float64    `json:"downtime_ms,omitempty"` // their sum
}

// DowntimeBoundsMS returns the upper bounds of MigrationTotals.Downtimes. Stored counts depend on them.
func DowntimeBoundsMS() []float64 {
	return []float64{50, 100, 200, 300, 500, 1000, 2000, 5000, 10_000, 30_000, 60_000}
}
