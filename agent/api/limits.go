package api

import (
	"time"
)

// LimitEvent reports that a container hit a limit.
type LimitEvent struct {
	First     time.Time `json:"first"`
	Last      time.Time `json:"last"`
	Host      string    `json:"host"` // the host that recorded it
	Container int       `json:"container"`
	Name      string    `json:"name"`
	Resource  string    `json:"resource"` // the user beancounter's name, or the kind of a standby's event
	What      string    `json:"what"`
	Times     int64     `json:"times"`
}

// Beancounter is an OpenVZ user beancounter. Barrier and Limit are -1 if there is no limit.
type Beancounter struct {
	Name     string    `json:"name"`
	Held     int64     `json:"held"`
	MaxHeld  int64     `json:"maxheld"`
	Barrier  int64     `json:"barrier"`
	Limit    int64     `json:"limit"`
	Failures int64     `json:"failcnt"`
	Last     time.Time `json:"last,omitzero"` // time of its last event on this host
}
