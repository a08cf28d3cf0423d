package api

import "time"

// Replication is what one host knows about the syncs of one container. The owner and the standby's host both report
// one.
type Replication struct {
	Container int    `json:"container"`
	Host      string `json:"host"`    // that reports
	Standby   string `json:"standby"` // equal to Host if the standby's host reports
	Serial    uint64 `json:"serial"`  // of the standby's assignment
	// Usable means that the standby has a complete copy of the current disks. LagMS and SyncedAt are set only then.
	Usable   bool      `json:"usable"`
	LagMS    int64     `json:"lag_ms"`             // the age of the oldest write that the standby may lack
	SyncedAt time.Time `json:"synced_at,omitzero"` // the instant that the copy shows, by the clock of Host
	Error    string    `json:"error,omitempty"`    // why the last sync failed
	// FailingMS is for how long the syncs have failed because of the standby or the way to it. Only the owner reports
	// it.
	FailingMS int64  `json:"failing_ms,omitempty"`
	Lease     string `json:"lease,omitempty"` // see HA.Lease; only the owner reports it
	// CopiedBytes and TotalBytes give the progress of a sync that compares all data, such as the first. Only the owner
	// reports them and Recent.
	CopiedBytes int64      `json:"copied_bytes,omitempty"`
	TotalBytes  int64      `json:"total_bytes,omitempty"`
	Recent      []SyncStat `json:"recent,omitempty"` // the last syncs that had data to send, oldest first
}

// SyncStat describes one complete sync.
type SyncStat struct {
	Number     uint64    `json:"number"` // counts the container's syncs since the owner's agent started
	At         time.Time `json:"at"`     // when it ended
	DurationMS int64     `json:"duration_ms"`
	PauseUS    int64     `json:"pause_us"` // the longest time for which the container was frozen at once
	Pauses     int       `json:"pauses"`   // how often it was frozen
	Bytes      int64     `json:"bytes"`    // of data sent
	LagMS      int64     `json:"lag_ms"`   // just before it ended
}
