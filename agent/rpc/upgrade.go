package rpc

import (
	"context"
	"net/http"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// ClientLevel returns the feature level of the client that sent r, or 0 if it states none.
func ClientLevel(r *http.Request) cluster.Level {
	level, _ := strconv.Atoi(r.Header.Get(api.HeaderLevel))
	return cluster.Level(level)
}

type explainerKey struct{}

// WithExplainer returns a copy of r for which ExplainUnknown calls explain.
func WithExplainer(r *http.Request, explain func(*http.Request, error) error) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), explainerKey{}, explain))
}

// ExplainUnknown takes the error about a route, parameter or field that this agent does not know. If a newer version
// may know it, the result says which hosts to upgrade.
func ExplainUnknown(r *http.Request, err error) error {
	if explain, ok := r.Context().Value(explainerKey{}).(func(*http.Request, error) error); ok {
		return explain(r, err)
	}
	return err
}
