package api

import (
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Parameter is a query parameter of a route.
type Parameter struct {
	Name  string
	Value string // a placeholder such as NAME, or 1 for a flag
}

var declaredParameter = regexp.MustCompile(`\?(\w+)=(\w+)`)

// Parameters returns the query parameters that the summary declares as ?NAME=VALUE.
func (info RouteInfo) Parameters() (all []Parameter) {
	for _, m := range declaredParameter.FindAllStringSubmatch(info.Summary, -1) {
		all = append(all, Parameter{m[1], m[2]})
	}
	return all
}

// CheckQuery fails with CodeUsage if a query string is malformed or has a parameter that the route does not declare.
// Every route accepts project, and every GET accepts stale, because clients add them to all their requests. The routes
// between agents accept anything, because the caller may have a newer version.
func (info RouteInfo) CheckQuery(raw string) error {
	if raw == "" || info.Access == PeersOnly || info.Access == HostCertificate {
		return nil
	}
	query, err := url.ParseQuery(raw)
	if err != nil {
		return Errorf(CodeUsage, "", "invalid query string: %v", err)
	}
	var known []string
	for _, p := range info.Parameters() {
		known = append(known, p.Name)
	}
	if !slices.Contains(known, "project") {
		known = append(known, "project")
	}
	if info.Route.Method() == http.MethodGet {
		known = append(known, "stale")
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		if !slices.Contains(known, name) {
			return Errorf(CodeUsage, "this route accepts "+strings.Join(known, ", "), "unknown query parameter %q",
				name)
		}
	}
	return nil
}

// CheckNoBody fails with CodeUsage if a request has data that its route would ignore. Length is the Content-Length.
func (info RouteInfo) CheckNoBody(length int64) error {
	empty := length <= int64(len("null\n"))
	betweenHosts := info.Access == PeersOnly || info.Access == HostCertificate
	if info.Request != nil || empty || betweenHosts {
		return nil
	}
	return Errorf(CodeUsage, "send the request without a body", "%s takes no request body", info.Route)
}
