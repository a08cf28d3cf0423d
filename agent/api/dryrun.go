package api

// Limits of DryRunRequest.Assume.
const (
	MaxAssumed           = 2000 // steps
	MaxAssumedContainers = 100  // steps with a Container, each of which costs a placement
)

// DryRunRequest asks whether a step would succeed after other steps. The response is the error of that step, if any.
type DryRunRequest struct {
	Assume []DryRunStep `json:"assume,omitempty"` // in order; a step that would be refused is skipped
	Check  DryRunStep   `json:"check"`
}

// DryRunStep removes an object, creates one, or does both in that order.
type DryRunStep struct {
	RemoveContainer string `json:"remove_container,omitempty"` // CTID or name
	Trash           bool   `json:"trash,omitempty"`            // that container moves to the trash
	RemoveVolume    string `json:"remove_volume,omitempty"`    // also removes the containers that use it
	RemoveNetwork   string `json:"remove_network,omitempty"`   // also removes the containers that use it
	RemoveProject   string `json:"remove_project,omitempty"`

	Container *CreateRequest  `json:"container,omitempty"`
	Volume    *VolumeRequest  `json:"volume,omitempty"`
	Network   *Network        `json:"network,omitempty"`
	Project   *ProjectRequest `json:"project,omitempty"`
	// the object exists: a volume gets the size, a network the pools, and a project the quotas and rules
	Update bool `json:"update,omitempty"`
}
