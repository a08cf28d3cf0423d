package api

import "time"

// UsageReport holds the usage records of one calendar month, in UTC.
type UsageReport struct {
	Month      string            `json:"month"` // such as 2026-12
	From       time.Time         `json:"from"`
	To         time.Time         `json:"to"`         // the end of the month, or now if that is earlier
	Projects   []ProjectRecord   `json:"projects"`   // the sums of the containers, sorted by name
	Containers []ContainerRecord `json:"containers"` // sorted by project, CTID and creation
}

// UsageTotals is what containers have reserved and used in a month.
type UsageTotals struct {
	// Hours in each state. Together they are the time for which the containers existed.
	RunningHours   float64 `json:"running_hours"` // includes starting, migrating and stopping
	SleepingHours  float64 `json:"sleeping_hours"`
	SuspendedHours float64 `json:"suspended_hours"`
	StoppedHours   float64 `json:"stopped_hours"` // includes failed
	UnknownHours   float64 `json:"unknown_hours"` // running or sleeping when its host went down or silent
	PendingHours   float64 `json:"pending_hours"` // waiting for capacity or for its host
	TrashHours     float64 `json:"trash_hours"`

	RAMGiBHours  float64 `json:"ram_gib_hours"`  // reserved memory, multiplied by time
	CPUCoreHours float64 `json:"cpu_core_hours"` // reserved cores, multiplied by time
	DiskGiBHours float64 `json:"disk_gib_hours"` // reserved disk space including volumes, multiplied by time

	CPUSeconds      float64 `json:"cpu_seconds"` // CPU time that was used
	OutsideInBytes  int64   `json:"outside_in_bytes"`
	OutsideOutBytes int64   `json:"outside_out_bytes"`
	LocalInBytes    int64   `json:"local_in_bytes"` // from the networks in network.near
	LocalOutBytes   int64   `json:"local_out_bytes"`
}

// ProjectRecord is the usage of a project in a month.
type ProjectRecord struct {
	Project string `json:"project"`
	// the project no longer exists; a later one with the same name has its own record
	ProjectDeleted bool `json:"project_deleted,omitempty"`
	Containers     int  `json:"containers"` // that existed during the month
	UsageTotals
}

// ContainerRecord is the usage of a container in a month. ID and Created together identify the container.
type ContainerRecord struct {
	Project        string    `json:"project"`
	ProjectDeleted bool      `json:"project_deleted,omitempty"`
	ID             int       `json:"id"`
	Name           string    `json:"name"` // the last one that it had in the month
	Created        time.Time `json:"created"`
	Destroyed      time.Time `json:"destroyed,omitzero"` // when its data was deleted, which may be in a later month
	Origin         int       `json:"origin,omitempty"`   // the first CTID of the container that a restore continues
	UsageTotals
}

// MonthRecord is the usage of all selected containers in a month.
type MonthRecord struct {
	Month string `json:"month"`
	UsageTotals
}
