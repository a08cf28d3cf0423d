package cluster

import "slices"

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
	// Downtimes counts the measured downtimes by the first of DowntimeBoundsMS that they do not exceed. The last element
	// counts the longer ones.
	Downtimes  [12]uint64 `json:"downtimes,omitzero"`
	DowntimeMS float64    `json:"downtime_ms,omitempty"` // their sum
}

// DowntimeBoundsMS returns the upper bounds of MigrationTotals.Downtimes. Stored counts depend on them.
func DowntimeBoundsMS() []float64 {
	return []float64{50, 100, 200, 300, 500, 1000, 2000, 5000, 10_000, 30_000, 60_000}
}

// Totals returns the totals of a host.
func (t *Timeline) Totals(host string) Totals { return t.hosts[host].Totals }

// count changes the totals of a host, unless the host was removed.
func (s *State) count(host string, change func(*Totals)) {
	if s.hosts[host] != nil {
		log := s.timeline.hosts[host]
		change(&log.Totals)
		s.timeline.setHost(host, log)
	}
}

// countMigration counts op if it is a migration that has just ended. Old, its previous record, may be nil.
func (s *State) countMigration(old, op *Operation) {
	mode := slices.Index(Modes(), op.Mode)
	if op.Kind != OpMigrate || mode < 0 || !op.Final() || old != nil && old.Final() {
		return
	}
	s.count(op.To, func(t *Totals) { t.Migrations[mode].add(op) })
}

func (m *MigrationTotals) add(op *Operation) {
	switch {
	case op.Refused:
		m.Refused++
	case op.Status != OpDone:
		m.Failed++
	case op.Restarted:
		m.Restarted++
	default:
		m.Done++
	}
	if op.Result != nil && op.Result.DowntimeMS > 0 {
		bucket, _ := slices.BinarySearch(DowntimeBoundsMS(), op.Result.DowntimeMS)
		m.Downtimes[bucket]++
		m.DowntimeMS += op.Result.DowntimeMS
	}
}

// countFailover counts the failover that has changed a container's record from old to c, if any. Either may be nil.
func (s *State) countFailover(old, c *Container) {
	if old != nil && c != nil && c.HA.TakenOver > old.HA.TakenOver {
		s.count(c.Host, func(t *Totals) { t.Failovers++ })
	}
}
