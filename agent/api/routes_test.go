package api_test

import (
	"net/http"
	"net/url"
	"os"
	"regexp"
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

func TestRoutesListsEveryConstant(t *testing.T) {
	listed, mux := map[api.Route]bool{}, http.NewServeMux()
	for _, r := range api.Routes() {
		mux.Handle(string(r.Route), http.NotFoundHandler()) // panics if two routes conflict
		listed[r.Route] = true
	}
	source, err := os.ReadFile("routes.go")
	if err != nil {
		t.Fatal(err)
	}
	constants := regexp.MustCompile(`(\w+) +Route = "(.*)"`).FindAllStringSubmatch(string(source), -1)
	for _, c := range constants {
		if !listed[api.Route(c[2])] {
			t.Errorf("%s is missing from Routes", c[1])
		}
	}
	if len(constants) != len(listed) {
		t.Errorf("found %d constants, but Routes lists %d", len(constants), len(listed))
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
