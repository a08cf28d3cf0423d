package cluster

import "time"

const (
	gib = int64(1) << 30
	mib = int64(1) << 20
)

func at(minutes int) time.Time {
	return time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC).Add(time.Duration(minutes) * time.Minute)
}
