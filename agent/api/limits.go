package api

import (
	"time"
)

// LimitEvent tells that a container has met one of its limits.
type LimitEvent struct {
	First     time.Time `json:"first"`
	Last      time.Time `json:"last"`
	Host      string    `json:"host"` // that noted it
	Container int       `json:"container"`
	Name      string    `json:"name"`
	Resource  string    `json:"resource"` // as user beancounters call it
	What      string    `json:"what"`
	Times     int64     `json:"times"`
}

// Bean is one resource of a container, named and counted as user beancounters do. Without bounds Barrier and Limit are -1.
type Bean struct {
	Name     string    `json:"name"`
	Held     int64     `json:"held"`
	MaxHeld  int64     `json:"maxheld"`
	Barrier  int64     `json:"barrier"`
	Limit    int64     `json:"limit"`
	Failures int64     `json:"failcnt"`
	Last     time.Time `json:"last,omitzero"` // of the events about it on this host
}
