// Package scheduler decides which host runs a container, where the containers of a drained host go, and which hosts can
// be freed. Every decision includes its reasons.
//
// The package is pure: it takes a Snapshot and returns values, and the same snapshot always gives the same result. It
// executes nothing and reserves nothing. The one rule for callers: a decision is only a proposal; the state checks it
// again at commit (cluster.Admit) and may reject it.
package scheduler
