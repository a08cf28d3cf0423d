package api

import (
	"fmt"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// collections returns the paths whose elements can be deleted, such as /v1/volumes.
var collections = sync.OnceValue(func() (paths []string) {
	for _, info := range Routes() {
		if path := info.Route.Path(); info.Route.Method() == http.MethodDelete && strings.HasSuffix(path, "}") {
			paths = append(paths, path[:strings.LastIndexByte(path, '/')])
		}
	}
	return paths
})

// Creates reports whether the route creates a resource, and so answers 201.
func (r Route) Creates() bool {
	if r == RouteClone || r == RouteClones || r == RouteCreateMany {
		return true
	}
	return r.Method() == http.MethodPost && slices.Contains(collections(), r.Path())
}

// Success returns the status and the Location header, if any, of a response to the request for u that carries value. An
// operation that a request has started and that has not ended gives 202.
func (r Route) Success(u *url.URL, value any) (status int, location string) {
	if op, ok := value.(Operation); ok && r.Method() != http.MethodGet && op.ID != "" {
		if !op.Final() || r.RunsTask() {
			return http.StatusAccepted, RouteOperation.With(op.ID).Path()
		}
	}
	if !r.Creates() {
		return http.StatusOK, ""
	}
	if c, ok := value.(Container); ok {
		return http.StatusCreated, RouteContainer.With(c.ID).Path()
	}
	if v := reflect.Indirect(reflect.ValueOf(value)); v.Kind() == reflect.Struct {
		for _, key := range []string{"ID", "Name"} {
			if f := v.FieldByName(key); f.IsValid() {
				// The query selects the project.
				element := url.URL{Path: u.Path + "/" + fmt.Sprint(f), RawQuery: u.RawQuery}
				return http.StatusCreated, element.String()
			}
		}
	}
	return http.StatusCreated, ""
}

// Headers of a create that can be retried.
const (
	HeaderIdempotencyKey = "Idempotency-Key"
	HeaderReplayed       = "Idempotent-Replayed" // "true" if the response repeats an earlier result
)

// Idempotent reports whether the route accepts an idempotency key.
func (r Route) Idempotent() bool {
	return slices.Contains([]Route{
		RouteCreate, RouteCreateMany, RouteImport, RouteClone, RouteClones, RouteSnapshotCreate,
		RouteVolumeCreate, RouteNetworkCreate,
	}, r)
}

// LogsIn reports whether the route exchanges a secret for a Session.
func (r Route) LogsIn() bool {
	return r == RouteSessionCreate || r == RoutePasswordLogin || r == RouteOIDCLogin
}

// RunsTask reports whether the route waits for an operation on a container, unless the request prefers respond-async.
func (r Route) RunsTask() bool {
	return slices.Contains([]Route{
		RouteClone, RouteReinstall, RouteSnapshotCreate, RouteSnapshotSwitch, RouteSnapshotDelete,
	}, r)
}
