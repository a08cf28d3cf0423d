// Package cluster defines the cluster's records, such as hosts, containers, templates and operations, and checks their
// values. Package cluster/state holds the replicated records, and the commands that change them.
//
// It knows nothing about a host's kernel, and uses no clock, goroutine, file or socket. The one rule for callers:
// records that come from the state are shared and must not be modified.
package cluster
