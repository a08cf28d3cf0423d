package api

// Diagnostics is what one host contributes to a support bundle. It is unfiltered: the log may contain the output of
// hooks and action scripts.
type Diagnostics struct {
	Version string         `json:"version"`
	Kernel  string         `json:"kernel"`
	Doctor  []Finding      `json:"doctor"`
	Config  map[string]any `json:"config"`  // the keys of agent.yaml, with the values that the agent uses
	Metrics string         `json:"metrics"` // in the Prometheus text format
	Log     string         `json:"log"`     // its end
	// FailedRestores holds the error and CRIU's log of the latest resume, wake or trial restore that failed, by CTID.
	FailedRestores map[string]string `json:"failed_restores,omitzero"`
}

// Reach is the result of one attempt to connect from a host to a port of another.
type Reach struct {
	Address string `json:"address"`         // host:port that was tried
	Error   string `json:"error,omitempty"` // empty: the connection was accepted
}

// OutputMarker precedes the output of a hook or an action script in a message. That output may contain secrets, so a
// support bundle omits the rest of such a message.
const OutputMarker = "; it printed: "
