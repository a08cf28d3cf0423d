// Package openapi generates the OpenAPI document from the route table and from the comments of the wire types. Its
// test writes docs/openapi.json, which the agent embeds and serves, and the generated methods of package client.
//
// The one rule for callers: import it only from tests, because it reads the source code.
package openapi

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Generate returns the document. Root is the top directory of the repository.
func Generate(root string) ([]byte, error) {
	src, err := readSource(filepath.Join(root, "agent/api"), filepath.Join(root, "cluster"))
	if err != nil {
		return nil, fmt.Errorf("failed to read the wire types: %w", err)
	}
	s := newSchemas(src)
	doc := &huma.OpenAPI{
		OpenAPI: "3.1.0",
		Info: &huma.Info{
			Title: "vzcluster", Version: "1",
			Description: "The API of a vzcluster agent. Every host serves all of it. Sizes are in bytes. docs/api.md " +
				"explains the conventions.",
		},
		Servers: []*huma.Server{{
			URL:       "https://{address}",
			Variables: map[string]*huma.ServerVariable{"address": {Default: "localhost:7443"}},
		}},
		Security: []map[string][]string{{"token": {}}},
		Components: &huma.Components{Schemas: s.Registry, SecuritySchemes: map[string]*huma.SecurityScheme{
			"token": {Type: "http", Scheme: "bearer", Description: "An API token from 'vzcluster user token create'."},
		}},
	}
	for _, info := range api.Routes() {
		if ofCluster, _ := info.Access.LeastRoles(); ofCluster != "" || info.Access == api.Public ||
			info.Route.Has(api.LogsIn) {
			doc.AddOperation(s.operation(info, strings.TrimPrefix(src.routes[info.Route].name, "Route")))
		}
	}
	s.describe()
	text, err := json.MarshalIndent(doc, "", " ")
	return append(text, '\n'), err
}

func (s *schemas) operation(info api.RouteInfo, id string) *huma.Operation {
	summary, _, _ := strings.Cut(info.Summary, " (?")
	tag := "monitoring"
	if resource, versioned := strings.CutPrefix(info.Route.Path(), "/v1/"); versioned {
		tag, _, _ = strings.Cut(resource, "/")
	}
	op := &huma.Operation{
		OperationID: id, Method: info.Route.Method(), Path: info.Route.Path(), Summary: summary,
		Tags: []string{tag}, Parameters: parameters(info), Responses: s.responses(info),
	}
	if info.Request != nil {
		op.RequestBody = &huma.RequestBody{Content: s.content(info.Request)}
		for _, media := range op.RequestBody.Content {
			s.makeOptional(media.Schema)
		}
	}
	switch ofCluster, ofProject := info.Access.LeastRoles(); {
	case info.Access == api.Public, info.Access == api.TokenHolder:
		op.Description = "Needs no API token."
		op.Security = []map[string][]string{{}}
	case ofProject == "":
		op.Description = fmt.Sprintf("Needs at least the role %s. Users of a project are refused.", ofCluster)
		op.Extensions = map[string]any{"x-role": ofCluster}
	default:
		op.Description = fmt.Sprintf("Needs at least the role %s. A user of a project needs at least the role %s.",
			ofCluster, ofProject)
		op.Extensions = map[string]any{"x-role": ofCluster, "x-project-role": ofProject}
	}
	return op
}

func (s *schemas) content(body any) map[string]*huma.MediaType {
	switch media, raw := body.(api.MediaType); {
	case !raw:
		return map[string]*huma.MediaType{string(api.MediaJSON): {Schema: s.of(body)}}
	case media == api.MediaJSON:
		return map[string]*huma.MediaType{string(media): {Schema: &huma.Schema{Type: huma.TypeObject}}}
	case media == api.MediaTar, media == api.MediaBinary:
		return map[string]*huma.MediaType{
			string(media): {Schema: &huma.Schema{Type: huma.TypeString, Format: "binary"}},
		}
	default:
		return map[string]*huma.MediaType{string(media): {Schema: &huma.Schema{Type: huma.TypeString}}}
	}
}

func (s *schemas) responses(info api.RouteInfo) map[string]*huma.Response {
	all := map[string]*huma.Response{"default": {Description: "The request failed.", Content: s.content(api.Error{})}}
	add := func(status int, description string, body any) {
		r := &huma.Response{Description: description}
		if body != nil {
			r.Content = s.content(body)
		}
		if status == http.StatusCreated || status == http.StatusAccepted {
			r.Headers = map[string]*huma.Header{"Location": {Schema: &huma.Schema{Type: huma.TypeString}}}
		}
		all[strconv.Itoa(status)] = r
	}
	_, operation := info.Response.(api.Operation)
	switch {
	case info.Route == api.RouteExec:
		s.of(api.Exec{})
		s.of(api.ExecExit{})
		add(http.StatusSwitchingProtocols, "The connection is now a WebSocket.", nil)
	case info.Route == api.RouteMigrate:
		add(http.StatusOK, "The result of check_only.", api.PreflightResult{})
	case info.Response == nil:
		add(http.StatusNoContent, "Done.", nil)
	case info.Route.Has(api.Creates):
		add(http.StatusCreated, "Created.", info.Response)
	default:
		add(http.StatusOK, "The result.", info.Response)
	}
	startsOperation := operation && info.Route.Method() != http.MethodGet
	if startsOperation || info.Route.Has(api.RunsTask) {
		add(http.StatusAccepted, "The operation has not ended yet. Wait for it at the URL in Location.",
			api.Operation{})
	}
	return all
}

// meanings describes the parameters by name.
func meanings() map[string]string {
	return map[string]string{
		"ct": "The CTID or the name of a container.", "host": "The name of a host.", "user": "The name of a user.",
		"project":  "The project in which names are resolved and objects are created.",
		"stale":    "Answer from this host's last known state instead of asking the leader.",
		"wait":     "Wait at most this many seconds, up to 60, for the operation to end.",
		"progress": "Include the progress of a migration, a backup or a restore.",
		"target":   "The name of a backup target.", "options": "The options of a restore, as JSON.",
		"follow": "Keep the response open and send new data.", "path": "An absolute path in the container.",
		"force": "Kill the container instead of stopping it.", "now": "Bypass the trash.",
		"init": "The command that runs as PID 1.", "rename": "Give the top entry of the archive the name in path.",
		"since": "Only events from this time on.", "type": "Only events of these comma-separated types.",
		"before": "The newest events before the one with this ID, or before \"end\". Then more means that there are " +
			"older ones.",
		"after": "Only events after the one with this ID.", "limit": "The maximum number of events.",
		"root": "Make root the owner of all files.",
		api.HeaderIdempotencyKey: "A unique text. A retry with the same key returns the first result instead of " +
			"creating again.",
		"Prefer": "With respond-async, answer 202 with the operation instead of waiting for it.",
	}
}

// parameters returns the placeholders of the path, the query parameters that the summary names as ?NAME=VALUE, and the
// parameters that whole classes of routes accept.
func parameters(info api.RouteInfo) (all []*huma.Param) {
	add := func(in, name, kind string, values ...any) {
		all = append(all, &huma.Param{
			Name: name, In: in, Required: in == "path", Description: meanings()[name],
			Schema: &huma.Schema{Type: kind, Enum: values},
		})
	}
	actions := map[api.Route][]any{
		api.RouteAction:     {"start", "stop", "restart", "suspend", "resume", "sleep", "destroy"},
		api.RoutePlanAction: {"approve", "reject", "pause", "resume", "stop"},
	}
	for _, m := range regexp.MustCompile(`\{(\w+)\}`).FindAllStringSubmatch(info.Route.Path(), -1) {
		if m[1] == "action" {
			add("path", m[1], huma.TypeString, actions[info.Route]...)
		} else {
			add("path", m[1], huma.TypeString)
		}
	}
	kinds := map[string]string{"1": huma.TypeBoolean, "N": huma.TypeInteger, "SECONDS": huma.TypeNumber}
	for _, p := range info.Parameters() {
		kind, known := kinds[p.Value]
		if !known {
			kind = huma.TypeString
		}
		add("query", p.Name, kind)
	}
	if selectsProject(info) {
		add("query", "project", huma.TypeString)
	}
	if info.ServedBy == api.ByLeader && info.Route.Method() == http.MethodGet {
		add("query", "stale", huma.TypeBoolean)
	}
	if info.Route.Has(api.Idempotent) {
		add("header", api.HeaderIdempotencyKey, huma.TypeString)
	}
	if info.Route.Has(api.RunsTask) {
		add("header", "Prefer", huma.TypeString, "respond-async")
	}
	return all
}

// selectsProject reports whether the route accepts the parameter project.
func selectsProject(info api.RouteInfo) bool {
	if _, ofProject := info.Access.LeastRoles(); ofProject != "" {
		return true
	}
	path := info.Route.Path()
	return strings.Contains(path, "{ct}") ||
		strings.HasPrefix(path, "/v1/networks") ||
		strings.HasPrefix(path, "/v1/volumes")
}
