package runtime

import "context"

// NetworkReconciler keeps the host's network as the agent has set it up, whatever other programs change.
type NetworkReconciler interface {
	// Run compares the kernel with the desired state and repairs it until ctx ends. It calls report after the first
	// comparison, after each repair, and whenever the faults change. Report must not block.
	Run(ctx context.Context, report func(NetworkReport)) error
}

// NetworkReport is the result of one comparison. Changes that the agent has asked for are not in it.
type NetworkReport struct {
	Repairs []NetworkDifference // made since the last report
	Faults  []NetworkDifference // all that cannot be repaired now, or are undone again and again
}

// NetworkDifference is a kernel object of the host that is not as the agent wants it. Nothing that a guest can do
// causes a fault.
type NetworkDifference struct {
	Object     string // its kind and name, which identify it: "interface vzx7"
	Problem    string // continues the sentence that Object begins: "is missing"
	Cause      string // of a fault: why it is not repaired, and what to do
	Containers []int  // the CTIDs of the containers on this host that depend on the object
}
