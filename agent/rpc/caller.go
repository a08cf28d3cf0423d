package rpc

import (
	"context"
	"errors"

	"github.com/vzcluster/vzcluster/cluster"
)

// Caller is the sender of a request. The zero value stands for the agent itself, which sees every project.
type Caller struct {
	User    string       `json:"user"`
	Role    cluster.Role `json:"role"`
	Address string       `json:"address"` // IP address, or "local" for the socket
	// Project is the name of the project that the request selects, or empty if it selects none. Without one, names
	// belong to the default project, and lists cover all projects.
	Project string `json:"project,omitempty"`
	// Confined means that the user belongs to Project and must learn nothing about the rest of the cluster.
	Confined bool `json:"confined,omitempty"`
}

// Sees reports whether the request covers the records of a project, given in its stored form.
func (c Caller) Sees(stored string) bool {
	return c.Project == "" || c.Project == cluster.ProjectName(stored)
}

// Unrestricted reports whether the caller is an administrator of the whole cluster, or no user at all. It does not
// prove that the caller is authenticated; the access of the route decides that.
func (c Caller) Unrestricted() bool {
	if c.Confined {
		return false
	}
	return c.Role == cluster.RoleAdmin || c.User == ""
}

// ErrRevoked is the cause of a request's context once the caller's API token is no longer valid.
var ErrRevoked = errors.New("the API token is no longer valid")

type callerKey struct{}

// WithCaller returns a copy of ctx that carries c.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the sender of the request that ctx belongs to.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}
