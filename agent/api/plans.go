package api

import (
	"github.com/vzcluster/vzcluster/cluster"
)

// Settings are how the cluster places containers, and what it does by itself.
type Settings struct {
	Policy     cluster.Policy     `json:"policy"`
	Automation cluster.Automation `json:"automation"`
}

// HostSetRequest changes a host; nil fields stay as they are.
type HostSetRequest struct {
	Reserve       *cluster.Resources `json:"reserve,omitempty"`
	MaxContainers *int64             `json:"max_containers,omitempty"`
	Labels        map[string]string  `json:"labels,omitempty"` // an empty value takes a label away
	Power         *cluster.Power     `json:"power,omitempty"`
}

// RemovedHost lists what the cluster loses with a host that is removed by force.
type RemovedHost struct {
	Containers []Container `json:"containers"` // those in the trash included
	Volumes    []Volume    `json:"volumes"`    // whose data is on the host
	Kept       []Volume    `json:"kept"`       // nobody else may write to them: its containers may still do so
}

// PowerRequest switches a host off or on.
type PowerRequest struct {
	On bool `json:"on"`
}
