// Package client is the Go client of the agent's HTTP API. It has a typed method for each public route of package api.
//
// The one rule for callers: set deadlines through the context, because the client has no request timeouts of its own.
package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Client talks to one agent. It is safe for concurrent use and sets no time limits: the caller's context does.
// Every error that it returns is an *Error, except the context's own when the caller cancelled it.
type Client struct {
	endpoint string // as the user gave it, for sentences
	base     string // http://... or https://...
	http     *http.Client
}

// New returns a client of the agent at endpoint, unix:///path/to/socket or https://host:port; the TLS
// configuration is that of the latter. It does not connect yet.
func New(endpoint string, tlsConfig *tls.Config) (*Client, error) {
	const hint = "write unix:///path/to/agent.sock or https://host:port"
	u, err := url.Parse(endpoint)
	if err != nil {
		return nil, api.Errorf(api.CodeUsage, hint, "%q is not the address of an agent", endpoint)
	}
	t := &http.Transport{IdleConnTimeout: time.Minute, MaxIdleConnsPerHost: 8}
	c := &Client{endpoint: endpoint, http: &http.Client{Transport: t}}
	switch {
	case u.Scheme == "unix" && u.Host == "" && u.Path != "":
		c.base = "http://agent"
		t.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", u.Path)
		}
	case u.Scheme == "https" && u.Host != "" && strings.Trim(u.Path, "/") == "":
		c.base = "https://" + u.Host
		t.TLSClientConfig = tlsConfig
		t.DialContext = (&net.Dialer{Timeout: 5 * time.Second}).DialContext
		t.TLSHandshakeTimeout = 10 * time.Second
	default:
		return nil, api.Errorf(api.CodeUsage, hint, "%q is not the address of an agent", endpoint)
	}
	return c, nil
}

// Endpoint is the address that the client was made with.
func (c *Client) Endpoint() string { return c.endpoint }

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Call sends in as JSON to route and decodes the response into out. A nil in sends no body, and a nil out discards the
// response. The route's placeholders must be filled; see api.Route.With.
func (c *Client) Call(ctx context.Context, route api.Route, in, out any) error {
	var body io.Reader
	if in != nil {
		b, err := json.Marshal(in)
		if err != nil {
			return api.Errorf(api.CodeFailed, "", "the request cannot be written as JSON: %v", err)
		}
		body = bytes.NewReader(b)
	}
	return c.send(ctx, route, api.MediaJSON, body, out)
}

func (c *Client) send(ctx context.Context, route api.Route, media api.MediaType, body io.Reader, out any) error {
	resp, err := c.do(ctx, route, media, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if out == nil {
		_, _ = io.Copy(io.Discard, resp.Body) // so that the connection is used again
		return nil
	}
	if err := json.NewDecoder(resp.Body).Decode(out); err != nil {
		return c.failure(ctx, fmt.Errorf("its answer cannot be read: %w", err))
	}
	return nil
}

// do returns a response with a good status; the caller closes its body.
func (c *Client) do(ctx context.Context, route api.Route, media api.MediaType, body io.Reader) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, route.Method(), c.base+route.Path(), body)
	if err != nil {
		return nil, api.Errorf(api.CodeFailed, "", "%v", err)
	}
	if body != nil {
		req.Header.Set("Content-Type", string(media))
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, c.failure(ctx, err)
	}
	if resp.StatusCode/100 != 2 {
		defer resp.Body.Close()
		return nil, c.refusal(resp)
	}
	return resp, nil
}

// refusal reads the Error of a bad status.
func (c *Client) refusal(resp *http.Response) error {
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	e := &api.Error{}
	if json.Unmarshal(text, e) == nil && e.Message != "" {
		if e.Code == "" {
			e.Code = api.CodeFailed
		}
		return e
	}
	said := strings.TrimSpace(string(text))
	if said == "" {
		said = "nothing more"
	}
	hint := ""
	if resp.StatusCode == http.StatusNotFound || resp.StatusCode == http.StatusMethodNotAllowed {
		hint = "it may be of another version"
	}
	return api.Errorf(api.CodeFailed, hint, "the agent at %s answered %s: %s", c.endpoint, resp.Status, said)
}

// failure turns an error of the connection into one sentence.
func (c *Client) failure(ctx context.Context, err error) error {
	var unknownCA *tls.CertificateVerificationError
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return ctx.Err()
	case ctx.Err() != nil:
		return api.Errorf(api.CodeTimeout, "", "the agent at %s did not answer in time", c.endpoint)
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, fs.ErrNotExist):
		return api.Errorf(api.CodeFailed, "start it with `vzcluster agent` or set VZCLUSTER_HOST", "no agent answers at %s", c.endpoint)
	case errors.Is(err, fs.ErrPermission):
		return api.Errorf(api.CodeDenied, "be root or a member of the group vzcluster", "the socket at %s may not be opened", c.endpoint)
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE), errors.Is(err, net.ErrClosed):
		return api.Errorf(api.CodeFailed, "look what has become of it, or give the command again", "the agent at %s ended before it answered", c.endpoint)
	case errors.As(err, &unknownCA):
		return api.Errorf(api.CodeDenied, "use the identity of a member of its cluster", "the agent at %s is not trusted: %v", c.endpoint, unknownCA.Err)
	}
	if ue := (*url.Error)(nil); errors.As(err, &ue) {
		err = ue.Err
	}
	return api.Errorf(api.CodeFailed, "", "the agent at %s: %v", c.endpoint, err)
}

// get is Call for the many routes that answer with one value.
func get[T any](ctx context.Context, c *Client, route api.Route, in any) (T, error) {
	var out T
	err := c.Call(ctx, route, in, &out)
	return out, err
}

// Status returns the cluster as the asked agent sees it.
func (c *Client) Status(ctx context.Context) (api.Status, error) {
	return get[api.Status](ctx, c, api.RouteStatus, nil)
}

// Init makes the asked host the first of a new cluster.
func (c *Client) Init(ctx context.Context, r api.InitRequest) (api.Status, error) {
	return get[api.Status](ctx, c, api.RouteInit, r)
}

// Join makes the asked host join a cluster.
func (c *Client) Join(ctx context.Context, r api.JoinRequest) (api.Status, error) {
	return get[api.Status](ctx, c, api.RouteJoin, r)
}

// Tokens lists the join tokens, without their secrets.
func (c *Client) Tokens(ctx context.Context) ([]api.Token, error) {
	return get[[]api.Token](ctx, c, api.RouteTokens, nil)
}

// CreateToken makes a join token; a ttl of 0 means one hour.
func (c *Client) CreateToken(ctx context.Context, ttl time.Duration) (api.TokenReply, error) {
	return get[api.TokenReply](ctx, c, api.RouteTokenCreate, api.TokenRequest{TTL: ttl})
}

// RevokeToken makes a token worthless.
func (c *Client) RevokeToken(ctx context.Context, id string) error {
	return c.Call(ctx, api.RouteTokenRevoke.With(id), nil, nil)
}

// Hosts lists the hosts by name.
func (c *Client) Hosts(ctx context.Context) ([]api.Host, error) {
	return get[[]api.Host](ctx, c, api.RouteHosts, nil)
}

// SetHostState cordons or activates a host.
func (c *Client) SetHostState(ctx context.Context, host string, state cluster.HostState) (api.Host, error) {
	return get[api.Host](ctx, c, api.RouteHostState.With(host), api.HostStateRequest{State: state})
}

// Drain moves everything off a host; it returns the operation that does so, or with DryRun the plan.
func (c *Client) Drain(ctx context.Context, host string, r api.PlanRequest) (api.Operation, error) {
	return get[api.Operation](ctx, c, api.RouteDrain.With(host), r)
}

// Consolidate frees hosts; it returns the operation that does so, or with DryRun the plan.
func (c *Client) Consolidate(ctx context.Context, r api.PlanRequest) (api.Operation, error) {
	return get[api.Operation](ctx, c, api.RouteConsolidate, r)
}

// Stop ends a drain or a consolidation: the move that is under way is finished, no other one begins.
func (c *Client) Stop(ctx context.Context, id string) (api.Operation, error) {
	return get[api.Operation](ctx, c, api.RouteOperationStop.With(id), nil)
}

// Place explains where a container would be created.
func (c *Client) Place(ctx context.Context, r api.CreateRequest) (api.PlaceReply, error) {
	return get[api.PlaceReply](ctx, c, api.RoutePlace, r)
}

// Capacity counts how many more containers of a shape fit.
func (c *Client) Capacity(ctx context.Context, r api.CreateRequest) (api.CapacityReply, error) {
	return get[api.CapacityReply](ctx, c, api.RouteCapacity, r)
}

// WhatIf says what the loss of a host would mean.
func (c *Client) WhatIf(ctx context.Context, host string) (api.WhatIfReply, error) {
	return get[api.WhatIfReply](ctx, c, api.RouteWhatIf.With(host), nil)
}

// Containers lists the containers by CTID.
func (c *Client) Containers(ctx context.Context) ([]api.Container, error) {
	return get[[]api.Container](ctx, c, api.RouteContainers, nil)
}

// List lists the containers by CTID, with what a table shows of them.
func (c *Client) List(ctx context.Context) ([]api.Listed, error) {
	return get[[]api.Listed](ctx, c, api.RouteList, nil)
}

// Container returns one container, by CTID or name.
func (c *Client) Container(ctx context.Context, ct string) (api.Container, error) {
	return get[api.Container](ctx, c, api.RouteContainer.With(ct), nil)
}

// Create creates a container, and starts it if asked to; it returns when that is decided, not when it runs.
func (c *Client) Create(ctx context.Context, r api.CreateRequest) (api.Container, error) {
	return get[api.Container](ctx, c, api.RouteCreate, r)
}

// CreateMany creates many containers as one plan, all or none; it returns when that is decided.
func (c *Client) CreateMany(ctx context.Context, r api.CreateManyRequest) ([]api.Created, error) {
	return get[[]api.Created](ctx, c, api.RouteCreateMany, r)
}

// Set changes limits, names and labels of a container.
func (c *Client) Set(ctx context.Context, ct string, r api.SetRequest) (api.Container, error) {
	return get[api.Container](ctx, c, api.RouteSet.With(ct), r)
}

// Action starts, stops, restarts, suspends, resumes or destroys a container and waits for the outcome.
func (c *Client) Action(ctx context.Context, ct, action string, r api.ActionRequest) (api.Container, error) {
	return get[api.Container](ctx, c, api.RouteAction.With(ct, action), r)
}

// Trash lists the containers that were destroyed and can be brought back.
func (c *Client) Trash(ctx context.Context) ([]api.Container, error) {
	return get[[]api.Container](ctx, c, api.RouteTrash, nil)
}

// Restore takes a container out of the trash.
func (c *Client) Restore(ctx context.Context, ct string, r api.RestoreRequest) (api.Container, error) {
	return get[api.Container](ctx, c, api.RouteTrashRestore.With(ct), r)
}

// Snapshot keeps what a container is now.
func (c *Client) Snapshot(ctx context.Context, ct string, r api.SnapshotRequest) (api.Container, error) {
	return get[api.Container](ctx, c, api.RouteSnapshotCreate.With(ct), r)
}

// Switch makes a container what it was at a snapshot.
func (c *Client) Switch(ctx context.Context, ct, name string, r api.SwitchRequest) (api.Container, error) {
	return get[api.Container](ctx, c, api.RouteSnapshotSwitch.With(ct, name), r)
}

// DropSnapshot deletes a snapshot.
func (c *Client) DropSnapshot(ctx context.Context, ct, name string) (api.Container, error) {
	return get[api.Container](ctx, c, api.RouteSnapshotDelete.With(ct, name), nil)
}

// Clone makes another container with the same content and returns it.
func (c *Client) Clone(ctx context.Context, ct string, r api.CloneRequest) (api.Container, error) {
	return get[api.Container](ctx, c, api.RouteClone.With(ct), r)
}

// Replicate makes a replica of a container, or brings one up to date, and returns it.
func (c *Client) Replicate(ctx context.Context, ct string, r api.ReplicateRequest) (api.Container, error) {
	return get[api.Container](ctx, c, api.RouteReplicate.With(ct), r)
}

// Reinstall has a container begin again from a template.
func (c *Client) Reinstall(ctx context.Context, ct string, r api.ReinstallRequest) (api.Container, error) {
	return get[api.Container](ctx, c, api.RouteReinstall.With(ct), r)
}

// Migrate starts the migration of a container; follow it with Operation.
func (c *Client) Migrate(ctx context.Context, ct string, r api.MigrateRequest) (api.Operation, error) {
	r.CheckOnly = false
	return get[api.Operation](ctx, c, api.RouteMigrate.With(ct), r)
}

// Check tells whether a container could be migrated, and what blocks it.
func (c *Client) Check(ctx context.Context, ct string, r api.MigrateRequest) (api.Verdict, error) {
	r.CheckOnly = true
	return get[api.Verdict](ctx, c, api.RouteMigrate.With(ct), r)
}

// Logs copies a container's boot log to w; with follow it goes on until the context ends or the container stops.
func (c *Client) Logs(ctx context.Context, ct string, follow bool, w io.Writer) error {
	q := url.Values{}
	if follow {
		q.Set("follow", "1")
	}
	return c.copyLog(ctx, api.RouteLogs.With(ct).Query(q), w)
}

func (c *Client) copyLog(ctx context.Context, route api.Route, w io.Writer) error {
	resp, err := c.do(ctx, route, "", nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err := io.Copy(w, resp.Body); err != nil {
		return c.failure(ctx, fmt.Errorf("the log broke off: %w", err))
	}
	return nil
}

// Templates lists the templates by name.
func (c *Client) Templates(ctx context.Context) ([]api.Template, error) {
	return get[[]api.Template](ctx, c, api.RouteTemplates, nil)
}

// Template returns one template.
func (c *Client) Template(ctx context.Context, name string) (api.Template, error) {
	return get[api.Template](ctx, c, api.RouteTemplate.With(name), nil)
}

// PutTemplate streams an archive (tar, maybe compressed) to the cluster and returns the template that it became.
func (c *Client) PutTemplate(ctx context.Context, name string, params url.Values, archive io.Reader) (api.Template, error) {
	var out api.Template
	from := &source{Reader: archive}
	err := c.send(ctx, api.RouteTemplatePut.With(name).Query(params), api.MediaTar, from, &out)
	if why := from.err.Load(); err != nil && ctx.Err() == nil && why != nil { // what the agent says of half an archive is no help
		err = api.Errorf(api.CodeFailed, "", "%v", *why)
	}
	return out, err
}

// source remembers why it could not be read to its end.
type source struct {
	io.Reader
	err atomic.Pointer[error]
}

func (s *source) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		s.err.Store(&err)
	}
	return n, err
}

// DropTemplate removes a template that no container uses.
func (c *Client) DropTemplate(ctx context.Context, name string) error {
	return c.Call(ctx, api.RouteTemplateDelete.With(name), nil, nil)
}

// Networks lists the networks, the default one first.
func (c *Client) Networks(ctx context.Context) ([]api.Network, error) {
	return get[[]api.Network](ctx, c, api.RouteNetworks, nil)
}

// AddNetwork makes a network; parts of its pools that are empty are filled in.
func (c *Client) AddNetwork(ctx context.Context, n api.Network) (api.Network, error) {
	return get[api.Network](ctx, c, api.RouteNetworkCreate, n)
}

// DropNetwork removes a network that no container is in.
func (c *Client) DropNetwork(ctx context.Context, name string) error {
	return c.Call(ctx, api.RouteNetworkDelete.With(name), nil, nil)
}

// AddPool gives a network addresses; parts that are empty are filled in.
func (c *Client) AddPool(ctx context.Context, network string, p cluster.AddressPool) (api.Network, error) {
	return get[api.Network](ctx, c, api.RouteNetworkAddPool.With(network), p)
}

// Operations lists the operations by their start.
func (c *Client) Operations(ctx context.Context) ([]api.Operation, error) {
	return get[[]api.Operation](ctx, c, api.RouteOperations, nil)
}

// Operation returns an operation: at once when it is final, or else after wait (whole seconds, 0: at once).
func (c *Client) Operation(ctx context.Context, id string, wait time.Duration) (api.Operation, error) {
	q := url.Values{}
	if wait > 0 {
		q.Set("wait", strconv.Itoa(int(wait.Seconds())))
	}
	return get[api.Operation](ctx, c, api.RouteOperation.With(id).Query(q), nil)
}

// Watch returns an operation with how far it is, when it has ended or after wait.
func (c *Client) Watch(ctx context.Context, id string, wait time.Duration) (api.Operation, error) {
	q := url.Values{"progress": {"1"}}
	if wait > 0 {
		q.Set("wait", strconv.FormatFloat(wait.Seconds(), 'f', -1, 64))
	}
	return get[api.Operation](ctx, c, api.RouteOperation.With(id).Query(q), nil)
}

// OperationLog copies what CRIU wrote about a migration that failed, on both hosts, to w.
func (c *Client) OperationLog(ctx context.Context, id string, w io.Writer) error {
	return c.copyLog(ctx, api.RouteOperationLog.With(id), w)
}

// Shutdown suspends or stops what runs on the asked host, which is going down.
func (c *Client) Shutdown(ctx context.Context, r api.ShutdownRequest) (api.ShutdownReply, error) {
	return get[api.ShutdownReply](ctx, c, api.RouteShutdown, r)
}

// Doctor returns what the asked host has and lacks.
func (c *Client) Doctor(ctx context.Context) ([]api.Finding, error) {
	return get[[]api.Finding](ctx, c, api.RouteDoctor, nil)
}

// Collect deletes the copies of templates that their hosts do not need.
func (c *Client) Collect(ctx context.Context, r api.CollectRequest) (api.CollectResult, error) {
	var out api.CollectResult
	err := c.Call(ctx, api.RouteTemplateGC, r, &out)
	return out, err
}

// LimitEvents returns which limits were met, by all containers or by one, the latest last.
func (c *Client) LimitEvents(ctx context.Context, ct string) ([]api.LimitEvent, error) {
	var out []api.LimitEvent
	q := url.Values{}
	if ct != "" {
		q.Set("ct", ct)
	}
	err := c.Call(ctx, api.RouteEvents.Query(q), nil, &out)
	return out, err
}

// Beans counts what a container uses and how often it met a limit.
func (c *Client) Beans(ctx context.Context, ct string) ([]api.Bean, error) {
	return get[[]api.Bean](ctx, c, api.RouteBeancounters.With(ct), nil)
}

// Mount mounts the root of a stopped container on its host, or one of its snapshots, read-only.
func (c *Client) Mount(ctx context.Context, ct, snapshot string) (r api.MountReply, err error) {
	return r, c.Call(ctx, api.RouteMount.With(ct), api.MountRequest{Snapshot: snapshot}, &r)
}

// Umount takes away what Mount has mounted (idempotent).
func (c *Client) Umount(ctx context.Context, ct, snapshot string) error {
	return c.Call(ctx, api.RouteUnmount.With(ct), api.MountRequest{Snapshot: snapshot}, nil)
}

// SetScript gives a container an action script; one without a text takes it away.
func (c *Client) SetScript(ctx context.Context, ct, when string, s cluster.Script) (now api.Container, err error) {
	return now, c.Call(ctx, api.RouteScript.With(ct, when), s, &now)
}

// Disk measures what containers take of their hosts' disks, by CTID: the one that is named, or all. Those of hosts that do
// not answer are missing.
func (c *Client) Disk(ctx context.Context, ct string) (all []api.Disk, err error) {
	q := url.Values{}
	if ct != "" {
		q.Set("ct", ct)
	}
	return all, c.Call(ctx, api.RouteDisk.Query(q), nil, &all)
}

// Orphans lists the orphans of all hosts.
func (c *Client) Orphans(ctx context.Context) (api.OrphanList, error) {
	return get[api.OrphanList](ctx, c, api.RouteOrphans, nil)
}

// AdoptOrphan makes a container or volume from an orphan. A refusal changes nothing; see cluster.AdoptOrphan.
func (c *Client) AdoptOrphan(ctx context.Context, host, id string, o cluster.AdoptOptions) (api.Adoption, error) {
	return get[api.Adoption](ctx, c, api.RouteOrphanAdopt.With(host, id), o)
}

// RemoveOrphan deletes an orphan permanently.
func (c *Client) RemoveOrphan(ctx context.Context, host, id string) error {
	return c.Call(ctx, api.RouteOrphanRemove.With(host, id), nil, nil)
}

// Rebalance evens out how full hosts are; it returns the operation that does so, or with DryRun the plan.
func (c *Client) Rebalance(ctx context.Context, r api.PlanRequest) (api.Operation, error) {
	return get[api.Operation](ctx, c, api.RouteRebalance, r)
}

// Maintain drains hosts one after the other, has a hook run on each, and fills it again.
func (c *Client) Maintain(ctx context.Context, r api.PlanRequest) (api.Operation, error) {
	return get[api.Operation](ctx, c, api.RouteMaintain, r)
}

// ActOnPlan approves, rejects, pauses, resumes or stops a plan.
func (c *Client) ActOnPlan(ctx context.Context, id, action string) (api.Operation, error) {
	return get[api.Operation](ctx, c, api.RoutePlanAction.With(id, action), nil)
}

// SetHost changes what is kept back on a host, its labels, and how it is switched off and on.
func (c *Client) SetHost(ctx context.Context, host string, r api.HostSetRequest) (api.Host, error) {
	return get[api.Host](ctx, c, api.RouteHostSet.With(host), r)
}

// Power parks a host or wakes it.
func (c *Client) Power(ctx context.Context, host string, on bool) (api.Host, error) {
	return get[api.Host](ctx, c, api.RouteHostPower.With(host), api.PowerRequest{On: on})
}

// Leave empties a host and takes it out of the cluster; it returns the operation that does so, or with DryRun the plan.
func (c *Client) Leave(ctx context.Context, host string, r api.PlanRequest) (api.Operation, error) {
	return get[api.Operation](ctx, c, api.RouteLeave.With(host), r)
}

// RemoveHost forgets a host that is down, and its containers.
func (c *Client) RemoveHost(ctx context.Context, host string) (api.RemovedHost, error) {
	return get[api.RemovedHost](ctx, c, api.RouteHostRemove.With(host), nil)
}

// PreviewRemoveHost returns what RemoveHost would drop, and changes nothing.
func (c *Client) PreviewRemoveHost(ctx context.Context, host string) (api.RemovedHost, error) {
	return get[api.RemovedHost](ctx, c, api.RouteHostRemovePreview.With(host), nil)
}

// Settings returns how the cluster places containers and what it does by itself.
func (c *Client) Settings(ctx context.Context) (api.Settings, error) {
	return get[api.Settings](ctx, c, api.RouteSettings, nil)
}

// WriteSettings replaces them.
func (c *Client) WriteSettings(ctx context.Context, s api.Settings) (api.Settings, error) {
	return get[api.Settings](ctx, c, api.RouteSettingsUpdate, s)
}

// Processes lists the processes of a running container.
func (c *Client) Processes(ctx context.Context, ct string) ([]api.Running, error) {
	return get[[]api.Running](ctx, c, api.RouteProcesses.With(ct), nil)
}

// Which says which container of the asked host a process belongs to.
func (c *Client) Which(ctx context.Context, pid int) (api.Which, error) {
	return get[api.Which](ctx, c, api.RouteProcessOwner.With(pid), nil)
}

// Stats returns what the running containers use, by CTID. Those of hosts that do not answer are missing.
func (c *Client) Stats(ctx context.Context) ([]api.Stats, error) {
	return get[[]api.Stats](ctx, c, api.RouteStats, nil)
}

// UsageHistory returns what a container used during the last day.
func (c *Client) UsageHistory(ctx context.Context, ct string) (api.UsageHistory, error) {
	return get[api.UsageHistory](ctx, c, api.RouteUsageHistory.With(ct), nil)
}
