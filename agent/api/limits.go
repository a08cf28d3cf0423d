package api

import (
	"time"
)

// Beancounter is an OpenVZ user beancounter. Barrier and Limit are -1 if there is no limit.
type Beancounter struct {
	Name     string    `json:"name"`
	Held     int64     `json:"held"`
	MaxHeld  int64     `json:"maxheld"`
	Barrier  int64     `json:"barrier"`
	Limit    int64     `json:"limit"`
	Failures int64     `json:"failcnt"`
	Last     time.Time `json:"last,omitzero"` // time of its last event since the host's agent started
}
