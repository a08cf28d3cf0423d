package api

// RecoverRequest starts a new cluster epoch on the receiving host.
type RecoverRequest struct {
	DryRun bool     `json:"dry_run,omitempty"`
	Keep   []string `json:"keep,omitempty"` // unreachable hosts that will return, and then follow the new epoch
	Lost   []string `json:"lost,omitempty"` // RecoverPlan.Lost of a dry run; the request fails if that list has changed
}

// RecoverPlan describes a recovery.
type RecoverPlan struct {
	Epoch  uint64 `json:"epoch"`  // the number of the new cluster epoch
	Host   string `json:"host"`   // becomes the only voter at first
	Source string `json:"source"` // the survivor with the newest log
	Index  uint64 `json:"index"`  // of the last entry of that log
	// Outdated means that a survivor has evidence of later changes, which are lost.
	Outdated bool `json:"outdated,omitempty"`

	Survivors []string `json:"survivors"` // reachable hosts, including Host
	Kept      []string `json:"kept"`      // unreachable hosts that follow when they return
	Lost      []string `json:"lost"`      // hosts that must stay off
	Unknown   []string `json:"unknown"`   // hosts that joined after the last entry of the log; they must join again

	Containers []AffectedContainer `json:"containers"`
}

// AffectedContainer is a container that does not simply continue after a recovery.
type AffectedContainer struct {
	ID      int    `json:"id"`
	Name    string `json:"name,omitempty"`
	Host    string `json:"host"`
	Outcome string `json:"outcome"` // for display
}
