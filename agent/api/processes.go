package api

// Process is a process in a container.
type Process struct {
	PID     int      `json:"pid"`    // on its host
	Inside  int      `json:"inside"` // pid in the container
	State   string   `json:"state"`  // as in ps: R, S, D, T, Z
	CPU     Duration `json:"cpu_time"`
	RAM     int64    `json:"ram"` // resident, bytes
	Threads int      `json:"threads"`
	Command string   `json:"command"`
}

// ProcessOwner is a process and the container that it belongs to.
type ProcessOwner struct {
	Container int     `json:"container"`
	Name      string  `json:"name,omitempty"`
	Host      string  `json:"host"`
	Process   Process `json:"process"`
}
