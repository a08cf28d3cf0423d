// Package vm tests clusters of QEMU machines from outside. These hosts share neither a kernel nor a clock, and have
// only cgroup v2. The package owns its machines. Its tests use the vzcluster binary, the machines' shells and TCP
// connections from outside.
//
// The one rule for callers: do not import it.
package vm
