// Package cluster defines the cluster's records (hosts, containers, templates, operations), the commands that change
// them, and the replicated State that the commands apply to.
//
// It owns cluster-wide facts and knows nothing about a host's kernel. It uses no clock, goroutine, file or socket:
// commands carry their own times and IDs. The one rule for callers: values returned by State are shared and must not be
// modified.
package cluster
