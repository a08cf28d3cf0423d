// Package api defines the agent's HTTP API: the route table, the request and response types, and the error codes. It
// contains no cluster logic. Package client calls the API.
//
// The one rule for callers: send a request to any agent, which forwards it to the leader or to the container's host.
package api
