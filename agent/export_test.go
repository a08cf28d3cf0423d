package agent

// What the tests in package agent_test need of an agent's internals.
var (
	Cancel       = func(a *Agent) { a.cancel() }
	InitPath     = (*Agent).initPath
	NewCluster   = (*Agent).newCluster
	RollbackPath = (*Agent).rollbackPath
)
