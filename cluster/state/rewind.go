package state

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// RewindLevel is the feature level of RewindSchedules.
const RewindLevel cluster.Level = 3

// RewindSchedules calls cluster.Schedule.Rewind for all schedules. It is idempotent.
type RewindSchedules struct {
	At time.Time `json:"at" since:"3"`
}

// Since implements cluster.Leveled.
func (RewindSchedules) Since() cluster.Level { return RewindLevel }

func (c RewindSchedules) apply(s *State) (any, error) {
	for name, old := range s.backupSchedules {
		if p := *old; p.Rewind(c.At) {
			put(s, &s.backupSchedules, name, &p)
		}
	}
	for name, old := range s.snapshotSchedules {
		if p := *old; p.Rewind(c.At) {
			put(s, &s.snapshotSchedules, name, &p)
		}
	}
	return nil, nil
}
