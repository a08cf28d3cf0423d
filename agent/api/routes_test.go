package api_test

import (
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
)

func TestRouteWith(t *testing.T) {
	r := api.RouteSnapshotDelete.With(101, "a/{b} ?").Query(url.Values{"x": {"1 2"}})
	if want := "/v1/containers/101/snapshots/a%2F%7Bb%7D%20%3F?x=1+2"; r.Method() != http.MethodDelete ||
		r.Path() != want {
		t.Errorf("got %q, want DELETE %s", r, want)
	}
	if r := api.RouteStatus.Query(nil); r != api.RouteStatus {
		t.Errorf("an empty query changed the route to %q", r)
	}
}

func TestRoutesDoNotConflict(*testing.T) {
	mux := http.NewServeMux()
	for _, r := range api.Routes() {
		mux.Handle(string(r.Route), http.NotFoundHandler()) // panics if two routes conflict
	}
}

// A delete of /v1/things/{name} makes a POST to /v1/things the creation of a thing.
func TestPostsToCollectionsCreate(t *testing.T) {
	for _, r := range api.Routes() {
		path := r.Route.Path()
		if r.Route.Method() != http.MethodDelete || !strings.HasSuffix(path, "}") {
			continue
		}
		post := api.Route("POST " + path[:strings.LastIndexByte(path, '/')])
		exists := slices.ContainsFunc(api.Routes(), func(r api.RouteInfo) bool { return r.Route == post })
		if exists && !post.Has(api.Creates) {
			t.Errorf("%s lacks the trait Creates", post)
		}
	}
}

// A summary that says ?a=1&b=2 would declare only a, and the route would refuse b.
func TestSummariesDeclareEachParameterThatTheyName(t *testing.T) {
	named := regexp.MustCompile(`\w=\w`)
	for _, r := range api.Routes() {
		if len(named.FindAllString(r.Summary, -1)) != len(r.Parameters()) {
			t.Errorf("%s declares only %v; write each parameter of %q as ?NAME=VALUE", r.Route, r.Parameters(),
				r.Summary)
		}
	}
}
