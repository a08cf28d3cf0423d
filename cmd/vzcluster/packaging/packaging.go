// Package packaging holds the scripts that build the packages, and the files that the packages install on a host.
//
// The one rule for callers: take the units and the sysctls from here instead of keeping a copy.
package packaging

import _ "embed"

// AgentUnit is vzcluster.service, which runs the agent.
//
//go:embed vzcluster.service
var AgentUnit string

// ShutdownUnit is vzcluster-shutdown.service, which suspends the containers when the host shuts down.
//
//go:embed vzcluster-shutdown.service
var ShutdownUnit string

// Sysctls holds the kernel limits that a host needs, in the format of sysctl.d(5).
//
//go:embed sysctl.conf
var Sysctls string
