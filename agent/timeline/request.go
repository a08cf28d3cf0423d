package timeline

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// request is what is known about a request and its response.
type request struct {
	route        api.RouteInfo
	kind         cluster.EventType // of its event if it succeeds; empty for a read, which then has none
	caller       rpc.Caller
	started      time.Time
	method, path string
	values       map[string]string // of the route's placeholders
	objects      []object          // those values that name something, in order
	query        string
	container    *cluster.Container // that the path named at the start

	body, response []byte // their first bytes
	status         int    // 0: no response yet
}

func newRequest(route api.RouteInfo, r *http.Request, s *state.State) request {
	q := request{
		route: route, kind: kindOf(route), caller: rpc.CallerOf(r.Context()), started: time.Now(),
		method: r.Method, path: r.URL.Path, query: r.URL.RawQuery, values: map[string]string{},
	}
	parts := strings.Split(route.Route.Path(), "/")
	for i, part := range parts {
		if name := strings.Trim(part, "{.}"); strings.HasPrefix(part, "{") {
			q.values[name] = r.PathValue(name)
			switch name {
			case "action":
			case "host":
				q.objects = append(q.objects, object{name, q.values[name]})
			default: // the collection precedes it, in the path of an orphan also its host
				collection := strings.Replace(parts[i-1], "{host}", "orphans", 1)
				q.objects = append(q.objects, object{kindIn(collection), q.values[name]})
			}
		}
	}
	if ct := q.values["ct"]; ct != "" && q.caller.User != "" {
		q.container = s.FindIn(q.caller.Project, ct)
	}
	return q
}

func kindOf(route api.RouteInfo) cluster.EventType {
	least, _ := route.Access.LeastRoles()
	switch {
	case route.Route.Has(api.LoggedAsAccess):
		return cluster.TypeRequestAccess
	case route.Route.Has(api.LoggedAsChange):
		return cluster.TypeRequestChange
	case route.Route.Has(api.LoggedAsRead):
		return ""
	case route.Route == "", route.Route.Method() == http.MethodGet, least == cluster.RoleViewer,
		route.Access == api.Public, route.Access == api.PeersOnly, route.Access == api.HostCertificate:
		return ""
	}
	return cluster.TypeRequestChange
}

func (q *request) failed() bool { return q.status >= http.StatusBadRequest }

// preview reports whether the request only asks what a change would do. It decodes the body into the handler's type,
// so that both read it the same way.
func (q *request) preview() bool {
	if len(q.body) == maxCaptured { // the handler has read more
		return false
	}
	switch body := q.route.Request.(type) {
	case api.MigrateRequest:
		return api.Decode(q.body, &body) == nil && body.CheckOnly
	case api.PlanRequest:
		return api.Decode(q.body, &body) == nil && body.DryRun
	case api.PoolChange:
		return api.Decode(q.body, &body) == nil && body.DryRun
	case api.CollectRequest:
		return api.Decode(q.body, &body) == nil && body.DryRun
	}
	return false
}

// event describes the request as far as it has got, and reports whether it belongs in the timeline.
func (q *request) event(s *state.State) (e cluster.TimelineEvent, wanted bool) {
	// To a project's user, the objects of other projects do not exist.
	hidden := q.status == http.StatusNotFound && q.caller.Confined
	denied := hidden ||
		slices.Contains([]int{http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests}, q.status)
	routine := q.kind == "" || q.preview()
	if routine && !denied {
		return e, false
	}
	e = cluster.TimelineEvent{
		Time: q.started, Type: q.kind, Outcome: api.OutcomeOK, Request: q.method + " " + q.path,
		User: q.caller.User, Address: q.caller.Address, Confined: q.caller.Confined,
	}
	fields := decodeFields(q.body)
	reply := decodeFields(q.response)
	var failure string
	switch {
	case q.failed():
		e.Type = cluster.TypeRequestRefused
		if q.status >= http.StatusInternalServerError {
			e.Type = cluster.TypeRequestFailed
		}
		e.Outcome = cmp.Or(text(reply, "code"), string(api.CodeFailed))
		failure = "error: " + strings.ReplaceAll(e.Outcome, "_", " ")
		invalid := e.Outcome == string(api.CodeUsage)
		if invalid {
			failure = "the input was invalid"
		}
		mayQuoteSecret := invalid || q.secret() // an error about invalid input quotes that input
		if denied || !mayQuoteSecret {
			failure = cmp.Or(text(reply, "message"), failure)
		}
		reply = nil
	case q.status == 0:
		e.Outcome = api.OutcomeAccepted
	}
	q.attribute(&e, s, fields, reply)
	parameters := q.parameters(fields)
	e.Message = q.action(e.Name, parameters)
	notes := []string{q.describe(parameters), failure}
	e.Detail = strings.Join(slices.DeleteFunc(notes, func(s string) bool { return s == "" }), "; ")
	if e.Confined { // it has only what the user has sent and received
		e.Message = api.Event{Message: e.Message, Detail: e.Detail}.Text()
		e.Detail = ""
	}
	// The sender of a login has no user until the response.
	if name := text(reply, "user"); q.route.Route.Has(api.LogsIn) && name != "" {
		e.User = name
		if u := s.User(name); u != nil && u.Project != "" { // its logins must not displace the administrators' records
			e.Project = u.Project
			e.Confined = true
		}
	}
	for _, s := range []*string{&e.Message, &e.Detail, &e.Request} {
		*s = redact(*s)
	}
	return e, true
}

func (q *request) secret() bool { return q.route.Route.Has(api.Secret) }

// attribute sets the event's project and container. An attempt belongs to no project that its sender could choose
// freely, because every project has its own budgets.
func (q *request) attribute(e *cluster.TimelineEvent, s *state.State, fields, reply map[string]any) {
	if e.Confined {
		e.Project = q.caller.Project
	}
	if e.User == "" {
		return
	}
	c := q.container
	creates := q.route.Route == api.RouteCreate || q.route.Route == api.RouteImport
	if creates && !q.failed() {
		if id, ok := reply["id"].(json.Number); ok && text(reply, "name") != "" { // this replica may not have it yet
			n, _ := id.Int64()
			c = &cluster.Container{
				ID: int(n), Spec: cluster.Spec{Name: text(reply, "name")},
				Project: cmp.Or(text(reply, "project"), q.caller.Project),
			}
		} else if name := text(fields, "name"); name != "" {
			c = s.FindIn(q.caller.Project, name)
		}
	} else if c == nil && !q.failed() && q.values["ct"] != "" {
		c = s.FindIn(q.caller.Project, q.values["ct"])
	}
	if c != nil {
		e.Project = cluster.ProjectName(c.Project)
		e.Container = c.ID
		e.Name = c.Name
		return
	}
	collection, _, _ := strings.Cut(strings.TrimPrefix(q.route.Route.Path(), "/v1/"), "/")
	ofProject := q.route.Route != api.RouteTemplateGC &&
		slices.Contains([]string{"containers", "batch", "trash", "volumes", "templates", "networks"}, collection)
	if e.Confined || q.failed() || !ofProject {
		return
	}
	qualifier, _, qualified := strings.Cut(q.values["name"]+q.values["ct"], "/")
	if !qualified {
		qualifier = ""
	}
	e.Project = cluster.ProjectName(cmp.Or(text(reply, "project"), qualifier, q.caller.Project,
		text(fields, "project")))
}

// parameters returns the parameters of the query and the fields of the body, unless they are not to be recorded.
func (q *request) parameters(fields map[string]any) map[string]any {
	if q.kind == "" || q.caller.User == "" {
		return nil
	}
	all := map[string]any{}
	maps.Copy(all, fields)
	query, _ := url.ParseQuery(q.query) // it skips what the handler skips
	for name := range query {
		all[name] = query.Get(name)
		if strings.Contains(q.route.Summary, "?"+name+"=1") {
			all[name], _ = strconv.ParseBool(query.Get(name)) // as rpc.Flag
		}
	}
	return all
}

// decodeFields returns the fields of a JSON object, or nil.
func decodeFields(raw []byte) (fields map[string]any) {
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	if d.Decode(&fields) != nil {
		return nil
	}
	return fields
}

func text(fields map[string]any, name string) string {
	s, _ := fields[name].(string)
	return s
}

// tokenPattern matches API tokens, join tokens and their secret parts, which a user may give in place of an ID.
var tokenPattern = regexp.MustCompile(api.APITokenPrefix + `\w+|vz1\.[\w.-]+|[0-9a-f]{32,}`)

func redact(s string) string {
	const enough = 2000 // more than an event keeps
	return tokenPattern.ReplaceAllString(s[:min(len(s), enough)], "[redacted]")
}
