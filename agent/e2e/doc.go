// Package e2e holds the end-to-end tests. They run the real command line against a lab with real agents, runc and CRIU.
// The package has no product code.
//
// The one rule for callers: most tests share a lab, so a new test must create its own containers and undo its changes
// to the hosts.
package e2e
