package api

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// Route is an HTTP method and a path, in the pattern syntax of http.ServeMux. The placeholder {ct} is a CTID or a
// container name.
type Route string

// With replaces the placeholders with args, in order, and escapes them. It panics if there are too many args.
func (r Route) With(args ...any) Route {
	s := string(r)
	for _, arg := range args {
		before, rest, ok := strings.Cut(s, "{")
		if !ok {
			panic("api: too many arguments for route " + string(r))
		}
		_, after, _ := strings.Cut(rest, "}")
		s = before + url.PathEscape(fmt.Sprint(arg)) + after
	}
	return Route(s)
}

// Query appends q as the query string, unless q is empty. Call it at most once.
func (r Route) Query(q url.Values) Route {
	if len(q) == 0 {
		return r
	}
	return r + Route("?"+q.Encode())
}

// Method returns the HTTP method.
func (r Route) Method() string {
	method, _, _ := strings.Cut(string(r), " ")
	return method
}

// Path returns the escaped path, including the query string.
func (r Route) Path() string {
	_, path, _ := strings.Cut(string(r), " ")
	return path
}

// Has reports whether the route has a trait. A route whose placeholders are filled has none.
func (r Route) Has(t Trait) bool { return traits[r]&t != 0 }

// ServedBy says which agent handles a route.
type ServedBy int

const (
	// ByLeader routes are forwarded to the leader. Without a leader, GET requests are served from the local state.
	ByLeader ServedBy = iota
	// ByMember routes are handled by the agent that receives them, which may call other hosts in turn.
	ByMember
	// ByStandalone routes are like ByMember routes, but also work before the host has joined a cluster.
	ByStandalone
)

// MediaType is the content type of a body.
type MediaType string

// Media types of request and response bodies.
const (
	MediaJSON   MediaType = "application/json"
	MediaTar    MediaType = "application/x-tar"
	MediaText   MediaType = "text/plain"
	MediaBinary MediaType = "application/octet-stream"
)

// Trait is a property of a route that code other than its handler acts on.
type Trait uint

const (
	// Creates routes create a resource, and so answer 201.
	Creates Trait = 1 << iota
	// Idempotent routes accept an idempotency key.
	Idempotent
	// RunsTask routes wait for an operation on a container, unless the request prefers respond-async.
	RunsTask
	// LogsIn routes exchange a secret for a Session.
	LogsIn
	// Tolerant routes between agents ignore unknown fields. These calls must work between any two versions, so a new
	// field of their requests may only be a hint.
	Tolerant
	// Secret routes have values that must not be recorded, not even as part of an error.
	Secret
	// LoggedAsAccess routes appear in the timeline as an access to the files or processes of a container.
	LoggedAsAccess
	// LoggedAsChange routes appear in the timeline as a change, although a viewer may call them.
	LoggedAsChange
	// LoggedAsRead routes change nothing, although their method and their access suggest it.
	LoggedAsRead
	// Enters routes run code or access files in a container. If it has access to its host, they need an administrator.
	Enters
	// NeedsEnabled routes refuse a project's user a disabled container. Routes with {ct} other than GET always do.
	NeedsEnabled
	// AnyProject routes accept a request that selects a project that does not exist.
	AnyProject
	// Paced routes move templates, archives or files, and take turns.
	Paced
	// LeaseProtocol routes have their own connections between two hosts.
	LeaseProtocol
)

// RouteInfo describes a route. Every route reports a failure as an Error.
type RouteInfo struct {
	Route    Route
	Summary  string
	ServedBy ServedBy
	Access   Access
	// Request and Response hold a zero value of the JSON body, or the MediaType of any other body. They are nil if the
	// body carries no data, and for the routes between agents, whose types are private.
	Request, Response any
	// Action describes a request in the timeline. If it is empty, the summary does.
	Action string
	// ClientMethod names the method that package client generates for the route, if any.
	ClientMethod string
	// Serves is the public route whose requests are forwarded to this route on the container's host, if any.
	Serves Route
}

// The rows of routes.go fill these while the package is initialized.
var (
	table  []RouteInfo
	traits = map[Route]Trait{}
)

// Routes returns all routes of the API.
func Routes() []RouteInfo { return slices.Clone(table) }

// option is an optional part of a row: a Trait, an action or a method.
type option interface{ addTo(*RouteInfo) }

type (
	action string // see RouteInfo.Action
	method string // see RouteInfo.ClientMethod
)

func (t Trait) addTo(info *RouteInfo)  { traits[info.Route] |= t }
func (a action) addTo(info *RouteInfo) { info.Action = string(a) }
func (m method) addTo(info *RouteInfo) { info.ClientMethod = string(m) }

// route declares a route.
func route(r Route, summary string, by ServedBy, access Access, request, response any, options ...option) Route {
	info := RouteInfo{Route: r, Summary: summary, ServedBy: by, Access: access, Request: request, Response: response}
	return declare(info, options)
}

// peerRoute declares a route between agents.
func peerRoute(r Route, summary string, options ...option) Route {
	return route(r, summary, ByMember, PeersOnly, nil, nil, options...)
}

// onOwner declares the route between agents that serves a public route on the container's host. The traits that
// restrict users belong to this route, because its handler does the work.
func onOwner(public Route, summary string, options ...option) Route {
	r := Route(strings.Replace(string(public), "/v1/containers/{ct}", "/v1/local/containers/{id}", 1))
	info := RouteInfo{Route: r, Summary: summary, ServedBy: ByMember, Access: PeersOnly, Serves: public}
	return declare(info, options)
}

func declare(info RouteInfo, options []option) Route {
	for _, o := range options {
		o.addTo(&info)
	}
	table = append(table, info)
	return info.Route
}
