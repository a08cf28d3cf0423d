// Package units holds the systemd units and the sysctls that the packages install on a host.
//
// The one rule for callers: take the units and the sysctls from here instead of keeping a copy.
package units

import _ "embed"

// Agent is vzcluster.service, which runs the agent.
//
//go:embed vzcluster.service
var Agent string

// Shutdown is vzcluster-shutdown.service, which suspends the containers when the host shuts down.
//
//go:embed vzcluster-shutdown.service
var Shutdown string

// Sysctls holds the kernel limits that a host needs, in the format of sysctl.d(5).
//
//go:embed sysctl.conf
var Sysctls string
