// Package client is the Go client of the agent's HTTP API. It has a typed method for each public route of package api.
//
// The one rule for callers: set deadlines through the context, because the client has no request timeouts of its own.
package client

import (
	"bytes"
	"cmp"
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
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Client calls one agent. It is safe for concurrent use. It returns an *api.Error for every failure, except that it
// returns the context's error if the caller canceled it.
type Client struct {
	endpoint string // as given to New, for messages
	base     string // http://... or https://...
	http     *http.Client
	stale    atomic.Bool
	project  atomic.Pointer[string] // selected by the caller
	confined atomic.Pointer[string] // selected by the agent

	untrustedHint string // see Remote
}

// New returns a client for the agent at endpoint, which is unix:///path/to/socket or https://host:port. Only the latter
// uses tlsConfig. New does not connect. Users with an API token call NewRemote instead.
func New(endpoint string, tlsConfig *tls.Config) (*Client, error) {
	const hint = "use unix:///path/to/agent.sock or https://host:port"
	u, err := url.Parse(endpoint)
	if err != nil {
		return nil, api.Errorf(api.CodeUsage, hint, "invalid agent address %q", endpoint)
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
		return nil, api.Errorf(api.CodeUsage, hint, "invalid agent address %q", endpoint)
	}
	return c, nil
}

// Endpoint returns the address that was passed to New.
func (c *Client) Endpoint() string { return c.endpoint }

// StaleWarning is what a command prints to standard error if Client.Stale is true.
const StaleWarning = "warning: this information may be stale: the host has no leader, so it shows its last known state"

// Stale reports whether any response so far came from a host's last known state, because there was no leader.
func (c *Client) Stale() bool { return c.stale.Load() }

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Call sends in as JSON to route and decodes the response into out. A nil in sends no body, and a nil out discards the
// response. The route's placeholders must be filled; see api.Route.With.
func (c *Client) Call(ctx context.Context, route api.Route, in, out any) error {
	var body io.Reader
	if in != nil {
		b, err := json.Marshal(in)
		if err != nil {
			return api.Errorf(api.CodeFailed, "", "failed to encode the request: %v", err)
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
	if out == nil || resp.StatusCode == http.StatusNoContent {
		_, _ = io.Copy(io.Discard, resp.Body) // drain the body so that the connection is reused
		return nil
	}
	if err := json.NewDecoder(resp.Body).Decode(out); err != nil {
		return c.transportError(ctx, fmt.Errorf("failed to decode the response: %w", err))
	}
	return nil
}

// do sends a request and returns a 2xx response. The caller must close its body.
func (c *Client) do(ctx context.Context, route api.Route, media api.MediaType, body io.Reader) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, route.Method(), c.url(route), body)
	if err != nil {
		return nil, api.Errorf(api.CodeFailed, "", "%v", err)
	}
	if body != nil {
		req.Header.Set("Content-Type", string(media))
	}
	req.Header.Set(api.HeaderLevel, strconv.Itoa(int(cluster.CurrentLevel)))
	setIdempotencyKey(req, route)
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, c.transportError(ctx, err)
	}
	if resp.Header.Get(api.HeaderStale) != "" {
		c.stale.Store(true)
	}
	if name := resp.Header.Get(api.HeaderProject); name != "" && !req.URL.Query().Has("project") {
		c.confined.Store(&name)
	}
	if resp.StatusCode/100 != 2 {
		defer resp.Body.Close()
		return nil, c.responseError(resp)
	}
	return resp, nil
}

// responseError returns the error in a non-2xx response.
func (c *Client) responseError(resp *http.Response) error {
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	e := &api.Error{}
	if json.Unmarshal(text, e) == nil && e.Message != "" {
		if e.Code == "" {
			e.Code = api.CodeFailed
		}
		return e
	}
	message := strings.TrimSpace(string(text))
	if message == "" {
		message = "(empty body)"
	}
	hint := ""
	if resp.StatusCode == http.StatusNotFound || resp.StatusCode == http.StatusMethodNotAllowed {
		hint = "check that the client and the agent have the same version"
	}
	return api.Errorf(api.CodeFailed, hint, "the agent at %s answered %s: %s", c.endpoint, resp.Status, message)
}

// transportError converts a connection error to an *api.Error.
func (c *Client) transportError(ctx context.Context, err error) error {
	var unknownCA *tls.CertificateVerificationError
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return ctx.Err()
	case ctx.Err() != nil:
		return api.Errorf(api.CodeTimeout, "", "the agent at %s did not answer in time", c.endpoint)
	case errors.Is(err, syscall.ECONNREFUSED) && c.IsRemote():
		return api.Errorf(api.CodeFailed, "check the address, or use another host of the cluster",
			"no agent answers at %s", c.endpoint)
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, fs.ErrNotExist):
		return api.Errorf(api.CodeFailed, "start it with `vzcluster agent` or set VZCLUSTER_HOST",
			"no agent answers at %s", c.endpoint)
	case errors.Is(err, fs.ErrPermission) && !c.IsRemote():
		return api.Errorf(api.CodeDenied, "run as root or as a member of the vzcluster group",
			"no permission to open the socket at %s", c.endpoint)
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE),
		errors.Is(err, net.ErrClosed):
		return api.Errorf(api.CodeFailed, "check whether the command took effect, and retry if it did not",
			"the agent at %s closed the connection before it answered", c.endpoint)
	case errors.As(err, &unknownCA):
		return api.Errorf(api.CodeDenied, cmp.Or(c.untrustedHint, "use the current CA certificate of its cluster"),
			"the agent at %s is not trusted: %v", c.endpoint, unknownCA.Err)
	}
	if ue := (*url.Error)(nil); errors.As(err, &ue) {
		err = ue.Err
	}
	return api.Errorf(api.CodeFailed, "", "the agent at %s: %v", c.endpoint, err)
}

// call is like Call, but returns the response.
func call[T any](ctx context.Context, c *Client, route api.Route, in any) (T, error) {
	var out T
	err := c.Call(ctx, route, in, &out)
	return out, err
}

// Status returns an overview of the cluster.
func (c *Client) Status(ctx context.Context) (api.Status, error) {
	return call[api.Status](ctx, c, api.RouteStatus, nil)
}

// ProposeNetwork returns the default network that Init would create. It changes nothing.
func (c *Client) ProposeNetwork(ctx context.Context, r api.InitRequest) (api.NetworkProposal, error) {
	return call[api.NetworkProposal](ctx, c, api.RouteInitProposal, r)
}

// Init creates a cluster with the agent's host as its first member.
func (c *Client) Init(ctx context.Context, r api.InitRequest) (api.Status, error) {
	return call[api.Status](ctx, c, api.RouteInit, r)
}

// Join joins the agent's host to a cluster.
func (c *Client) Join(ctx context.Context, r api.JoinRequest) (api.Status, error) {
	return call[api.Status](ctx, c, api.RouteJoin, r)
}

// Recover starts a new cluster epoch, or only plans it. The agent restarts afterwards.
func (c *Client) Recover(ctx context.Context, r api.RecoverRequest) (api.RecoverPlan, error) {
	return call[api.RecoverPlan](ctx, c, api.RouteRecover, r)
}

// Rejoin makes a fenced host enter the newer cluster epoch. The agent restarts afterwards.
func (c *Client) Rejoin(ctx context.Context) error { return c.Call(ctx, api.RouteRejoin, nil, nil) }

// Tokens lists the join tokens, without their secrets.
func (c *Client) Tokens(ctx context.Context) ([]api.Token, error) {
	return call[[]api.Token](ctx, c, api.RouteTokens, nil)
}

// CreateToken creates a join token. A ttl of 0 means one hour.
func (c *Client) CreateToken(ctx context.Context, ttl time.Duration) (api.TokenReply, error) {
	return call[api.TokenReply](ctx, c, api.RouteTokenCreate, api.TokenRequest{TTL: api.Duration(ttl)})
}

// RevokeToken revokes a join token.
func (c *Client) RevokeToken(ctx context.Context, id string) error {
	return c.Call(ctx, api.RouteTokenRevoke.With(id), nil, nil)
}

// Hosts lists the hosts, sorted by name.
func (c *Client) Hosts(ctx context.Context) ([]api.Host, error) {
	return call[[]api.Host](ctx, c, api.RouteHosts, nil)
}

// Reconnect makes the agent exchange addresses with the host of its cluster at address. It needs no leader.
func (c *Client) Reconnect(ctx context.Context, address string) (api.ReconnectReply, error) {
	return call[api.ReconnectReply](ctx, c, api.RouteReconnect, api.ReconnectRequest{Address: address})
}

// SetHostState cordons or activates a host.
func (c *Client) SetHostState(ctx context.Context, host string, state cluster.HostState) (api.Host, error) {
	return call[api.Host](ctx, c, api.RouteHostState.With(host), api.HostStateRequest{State: state})
}

// Drain starts to migrate all containers off a host and returns the operation. With DryRun it only returns the plan.
func (c *Client) Drain(ctx context.Context, host string, r api.PlanRequest) (api.Operation, error) {
	return call[api.Operation](ctx, c, api.RouteDrain.With(host), r)
}

// Consolidate starts to pack containers onto fewer hosts and returns the operation. With DryRun it only returns the
// plan.
func (c *Client) Consolidate(ctx context.Context, r api.PlanRequest) (api.Operation, error) {
	return call[api.Operation](ctx, c, api.RouteConsolidate, r)
}

// Savings predicts what reserving by demand would save. It can take seconds in a large cluster.
func (c *Client) Savings(ctx context.Context) (api.Savings, error) {
	return call[api.Savings](ctx, c, api.RouteSavings, nil)
}

// StopOperation stops an operation before its commit. The running migrations of a plan finish. The ID may name a
// container; the result is then zero for a suspend or a sleep.
func (c *Client) StopOperation(ctx context.Context, id string) (api.Operation, error) {
	return call[api.Operation](ctx, c, api.RouteOperationStop.With(id), nil)
}

// StopOperationNow is like StopOperation, and also stops the running migrations of a plan.
func (c *Client) StopOperationNow(ctx context.Context, id string) (api.Operation, error) {
	return call[api.Operation](ctx, c, api.RouteOperationStop.With(id).Query(url.Values{"now": {"1"}}), nil)
}

// Place explains where a container would be created.
func (c *Client) Place(ctx context.Context, r api.CreateRequest) (api.PlaceReply, error) {
	return call[api.PlaceReply](ctx, c, api.RoutePlace, r)
}

// DryRun returns the error that a step would cause after other steps. It changes nothing.
func (c *Client) DryRun(ctx context.Context, r api.DryRunRequest) error {
	return c.Call(ctx, api.RouteDryRun, r, nil)
}

// Capacity counts how many more containers like r fit.
func (c *Client) Capacity(ctx context.Context, r api.CreateRequest) (api.CapacityReply, error) {
	return call[api.CapacityReply](ctx, c, api.RouteCapacity, r)
}

// WhatIf predicts the effect of losing a host.
func (c *Client) WhatIf(ctx context.Context, host string) (api.WhatIfReply, error) {
	return call[api.WhatIfReply](ctx, c, api.RouteWhatIf.With(host), nil)
}

// Reach lets a host connect to a published TCP port of a target host, or to the port of its agent.
func (c *Client) Reach(ctx context.Context, host, target string, port uint16) (api.Reach, error) {
	return call[api.Reach](ctx, c, api.RouteReach.With(host, target, port), nil)
}

// Containers lists the containers, sorted by CTID.
func (c *Client) Containers(ctx context.Context) ([]api.Container, error) {
	return call[[]api.Container](ctx, c, api.RouteContainers, nil)
}

// List is like Containers, but returns only summaries.
func (c *Client) List(ctx context.Context) ([]api.ContainerSummary, error) {
	return call[[]api.ContainerSummary](ctx, c, api.RouteList, nil)
}

// Container returns one container, by CTID or name.
func (c *Client) Container(ctx context.Context, ct string) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteContainer.With(ct), nil)
}

// ContainerWithDrops is like Container, but also asks the container's host for dropped frames and relaxed units.
func (c *Client) ContainerWithDrops(ctx context.Context, ct string) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteContainer.With(ct).Query(url.Values{"dropped": {"1"}}), nil)
}

// Create creates a container, and starts it if r.Start is set. It returns after the commit, without waiting for the
// start.
func (c *Client) Create(ctx context.Context, r api.CreateRequest) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteCreate, r)
}

// CreateMany creates several containers, all or none. It returns after the commit.
func (c *Client) CreateMany(ctx context.Context, r api.CreateManyRequest) ([]api.Created, error) {
	return call[[]api.Created](ctx, c, api.RouteCreateMany, r)
}

// Set changes the settings of a container.
func (c *Client) Set(ctx context.Context, ct string, r api.SetRequest) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteSet.With(ct), r)
}

// Action starts, stops, restarts, suspends, resumes or destroys a container and waits for the outcome.
func (c *Client) Action(ctx context.Context, ct, action string, r api.ActionRequest) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteAction.With(ct, action), r)
}

// Trash lists the destroyed containers that can still be restored.
func (c *Client) Trash(ctx context.Context) ([]api.Container, error) {
	return call[[]api.Container](ctx, c, api.RouteTrash, nil)
}

// Restore restores a container from the trash.
func (c *Client) Restore(ctx context.Context, ct string, r api.RestoreRequest) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteTrashRestore.With(ct), r)
}

// Snapshot creates a snapshot of a container.
func (c *Client) Snapshot(ctx context.Context, ct string, r api.SnapshotRequest) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteSnapshotCreate.With(ct), r)
}

// SwitchSnapshot restores a container to a snapshot.
func (c *Client) SwitchSnapshot(ctx context.Context, ct, name string, r api.SwitchRequest) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteSnapshotSwitch.With(ct, name), r)
}

// DeleteSnapshot deletes a snapshot.
func (c *Client) DeleteSnapshot(ctx context.Context, ct, name string) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteSnapshotDelete.With(ct, name), nil)
}

// SnapshotSchedules lists the schedules of snapshots.
func (c *Client) SnapshotSchedules(ctx context.Context) ([]api.Schedule, error) {
	return call[[]api.Schedule](ctx, c, api.RouteSnapshotSchedules, nil)
}

// AddSnapshotSchedule creates a schedule of snapshots.
func (c *Client) AddSnapshotSchedule(ctx context.Context, r api.ScheduleRequest) (api.Schedule, error) {
	return call[api.Schedule](ctx, c, api.RouteSnapshotScheduleAdd, r)
}

// DeleteSnapshotSchedule removes a schedule, and keeps its snapshots.
func (c *Client) DeleteSnapshotSchedule(ctx context.Context, name string) error {
	return c.Call(ctx, api.RouteSnapshotScheduleDelete.With(name), nil, nil)
}

// Clone copies a container and returns the copy.
func (c *Client) Clone(ctx context.Context, ct string, r api.CloneRequest) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteClone.With(ct), r)
}

// Clones makes several clones of a container.
func (c *Client) Clones(ctx context.Context, ct string, r api.ClonesRequest) ([]api.Created, error) {
	return call[[]api.Created](ctx, c, api.RouteClones.With(ct), r)
}

// TemplateOf returns the template of a container, also if its name now means another one or none.
func (c *Client) TemplateOf(ctx context.Context, ct string) (api.Template, error) {
	return call[api.Template](ctx, c, api.RouteTemplateOf.With(ct), nil)
}

// CreateTemplate makes a template of the files of a container.
func (c *Client) CreateTemplate(ctx context.Context, ct string, r api.TemplateCreateRequest) (api.Template, error) {
	return call[api.Template](ctx, c, api.RouteTemplateCreate.With(ct), r)
}

// Failover fails a container over to its standby, and returns it when it has reached its desired state there.
func (c *Client) Failover(ctx context.Context, ct string, r api.FailoverRequest) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteFailover.With(ct), r)
}

// Reinstall resets a container's files to a template.
func (c *Client) Reinstall(ctx context.Context, ct string, r api.ReinstallRequest) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteReinstall.With(ct), r)
}

// Migrate starts a migration. Use Operation or Watch to wait for it.
func (c *Client) Migrate(ctx context.Context, ct string, r api.MigrateRequest) (api.Operation, error) {
	r.CheckOnly = false
	return call[api.Operation](ctx, c, api.RouteMigrate.With(ct), r)
}

// Preflight checks whether a container can be migrated, and returns what blocks it.
func (c *Client) Preflight(ctx context.Context, ct string, r api.MigrateRequest) (api.PreflightResult, error) {
	r.CheckOnly = true
	return call[api.PreflightResult](ctx, c, api.RouteMigrate.With(ct), r)
}

// LogOptions selects a part and a form of a boot log.
type LogOptions struct {
	Tail   *int // start with that many last lines; nil: with the first line
	Follow bool // continue until the context is done or the container stops, also across live migrations
	Raw    bool // keep syslog priorities such as <30>
}

// Logs copies a container's boot log, or the output of its application, to w.
func (c *Client) Logs(ctx context.Context, ct string, o LogOptions, w io.Writer) error {
	q := url.Values{}
	if o.Tail != nil {
		q.Set("tail", strconv.Itoa(*o.Tail))
	}
	if o.Follow {
		q.Set("follow", "1")
	}
	if o.Raw {
		q.Set("raw", "1")
	}
	for {
		trailer, err := c.copyLog(ctx, api.RouteLogs.With(ct).Query(q), w)
		offset := trailer.Get(api.LogOffsetTrailer)
		if err != nil || offset == "" {
			return err
		}
		q.Del("tail")
		q.Set("offset", offset)
		if err := wait.Sleep(ctx, 100*time.Millisecond); err != nil { // for the agent to learn the new host
			return err
		}
	}
}

func (c *Client) copyLog(ctx context.Context, route api.Route, w io.Writer) (trailer http.Header, err error) {
	resp, err := c.do(ctx, route, "", nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if _, err := io.Copy(w, resp.Body); err != nil {
		return nil, c.transportError(ctx, fmt.Errorf("failed to copy the log: %w", err))
	}
	return resp.Trailer, nil
}

// Templates lists the templates, sorted by name.
func (c *Client) Templates(ctx context.Context) ([]api.Template, error) {
	return call[[]api.Template](ctx, c, api.RouteTemplates, nil)
}

// Template returns one template.
func (c *Client) Template(ctx context.Context, name string) (api.Template, error) {
	return call[api.Template](ctx, c, api.RouteTemplate.With(name), nil)
}

// PutTemplate uploads a tar archive, which may be compressed, as a template.
func (c *Client) PutTemplate(
	ctx context.Context, name string, params url.Values, archive io.Reader,
) (api.Template, error) {
	var out api.Template
	err := c.sendArchive(ctx, api.RouteTemplatePut.With(name).Query(params), archive, &out)
	return out, err
}

func (c *Client) sendArchive(ctx context.Context, to api.Route, archive io.Reader, out any) error {
	from := &errorRecorder{Reader: archive}
	err := c.send(ctx, to, api.MediaTar, from, out)
	// The read error is more useful than the agent's complaint about a truncated archive.
	if why := from.err.Load(); err != nil && ctx.Err() == nil && why != nil {
		err = api.Errorf(api.CodeFailed, "", "%v", *why)
	}
	return err
}

// errorRecorder is a reader that records its read error.
type errorRecorder struct {
	io.Reader
	err atomic.Pointer[error]
}

func (s *errorRecorder) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		s.err.Store(&err)
	}
	return n, err
}

// DeleteTemplate deletes a template that no container uses.
func (c *Client) DeleteTemplate(ctx context.Context, name string) error {
	return c.Call(ctx, api.RouteTemplateDelete.With(name), nil, nil)
}

// Networks lists the networks, the default one first.
func (c *Client) Networks(ctx context.Context) ([]api.Network, error) {
	return call[[]api.Network](ctx, c, api.RouteNetworks, nil)
}

// CreateNetwork creates a network. Empty fields of its pools get defaults.
func (c *Client) CreateNetwork(ctx context.Context, n api.Network) (api.Network, error) {
	return call[api.Network](ctx, c, api.RouteNetworkCreate, n)
}

// DeleteNetwork deletes a network that no container uses.
func (c *Client) DeleteNetwork(ctx context.Context, name string) error {
	return c.Call(ctx, api.RouteNetworkDelete.With(name), nil, nil)
}

// SetFloating replaces the floating addresses of a NAT network. Without addresses it removes them.
func (c *Client) SetFloating(ctx context.Context, network string, addresses ...string) (api.Network, error) {
	return call[api.Network](ctx, c, api.RouteNetworkFloating.With(network), api.FloatingRequest{Addresses: addresses})
}

// AddPool adds an address pool to a network. Empty fields get defaults.
func (c *Client) AddPool(ctx context.Context, network string, p cluster.AddressPool) (api.Network, error) {
	return call[api.Network](ctx, c, api.RouteNetworkAddPool.With(network), p)
}

// Operations lists the operations, sorted by start time.
func (c *Client) Operations(ctx context.Context) ([]api.Operation, error) {
	return call[[]api.Operation](ctx, c, api.RouteOperations, nil)
}

// Operation returns an operation. It waits up to wait, rounded down to seconds, for the operation to finish.
func (c *Client) Operation(ctx context.Context, id string, wait time.Duration) (api.Operation, error) {
	q := url.Values{}
	if wait > 0 {
		q.Set("wait", strconv.Itoa(int(wait.Seconds())))
	}
	return call[api.Operation](ctx, c, api.RouteOperation.With(id).Query(q), nil)
}

// Watch is like Operation, but includes the progress and does not round wait.
func (c *Client) Watch(ctx context.Context, id string, wait time.Duration) (api.Operation, error) {
	q := url.Values{"progress": {"1"}}
	if wait > 0 {
		q.Set("wait", strconv.FormatFloat(wait.Seconds(), 'f', -1, 64))
	}
	return call[api.Operation](ctx, c, api.RouteOperation.With(id).Query(q), nil)
}

// OperationLog copies both hosts' CRIU logs of a failed migration to w.
func (c *Client) OperationLog(ctx context.Context, id string, w io.Writer) error {
	_, err := c.copyLog(ctx, api.RouteOperationLog.With(id), w)
	return err
}

// Shutdown suspends or stops the containers on the agent's host before the host shuts down.
func (c *Client) Shutdown(ctx context.Context, r api.ShutdownRequest) (api.ShutdownReply, error) {
	return call[api.ShutdownReply](ctx, c, api.RouteShutdown, r)
}

// PrepareUpgrade holds back new operations on the agent's host. Repeat it until the reply has nothing to wait for.
func (c *Client) PrepareUpgrade(ctx context.Context, r api.UpgradeRequest) (api.UpgradeReply, error) {
	return call[api.UpgradeReply](ctx, c, api.RouteUpgradePrepare, r)
}

// CancelUpgrade undoes PrepareUpgrade.
func (c *Client) CancelUpgrade(ctx context.Context) error {
	return c.Call(ctx, api.RouteUpgradeCancel, nil, nil)
}

// Doctor checks the requirements of the agent's host.
func (c *Client) Doctor(ctx context.Context) ([]api.Finding, error) {
	return call[[]api.Finding](ctx, c, api.RouteDoctor, nil)
}

// TemplateGC deletes the template copies that their hosts do not need.
func (c *Client) TemplateGC(ctx context.Context, r api.CollectRequest) (api.CollectResult, error) {
	var out api.CollectResult
	err := c.Call(ctx, api.RouteTemplateGC, r, &out)
	return out, err
}

// FirewallDrops returns what a container's firewall has dropped.
func (c *Client) FirewallDrops(ctx context.Context, ct string) (api.FirewallDrops, error) {
	return call[api.FirewallDrops](ctx, c, api.RouteFirewallDrops.With(ct), nil)
}

// Beancounters returns a container's resource usage and how often it hit each limit.
func (c *Client) Beancounters(ctx context.Context, ct string) ([]api.Beancounter, error) {
	return call[[]api.Beancounter](ctx, c, api.RouteBeancounters.With(ct), nil)
}

// Mount mounts a stopped container's root file system on its host. If snapshot is set, it mounts that snapshot
// read-only.
func (c *Client) Mount(ctx context.Context, ct, snapshot string) (r api.MountReply, err error) {
	return r, c.Call(ctx, api.RouteMount.With(ct), api.MountRequest{Snapshot: snapshot}, &r)
}

// Unmount undoes Mount. It is idempotent.
func (c *Client) Unmount(ctx context.Context, ct, snapshot string) error {
	return c.Call(ctx, api.RouteUnmount.With(ct), api.MountRequest{Snapshot: snapshot}, nil)
}

// SetScript sets an action script of a container. A script without text deletes it.
func (c *Client) SetScript(ctx context.Context, ct, when string, s cluster.Script) (now api.Container, err error) {
	return now, c.Call(ctx, api.RouteScript.With(ct, when), s, &now)
}

// Disk returns the disk usage of a container, or of all containers by CTID if ct is empty. It omits containers on hosts
// that do not answer.
func (c *Client) Disk(ctx context.Context, ct string) (all []api.Disk, err error) {
	q := url.Values{}
	if ct != "" {
		q.Set("ct", ct)
	}
	return all, c.Call(ctx, api.RouteDisk.Query(q), nil, &all)
}

// Orphans lists the orphans of all hosts.
func (c *Client) Orphans(ctx context.Context) (api.OrphanList, error) {
	return call[api.OrphanList](ctx, c, api.RouteOrphans, nil)
}

// AdoptOrphan creates a container or volume from an orphan. A refusal changes nothing; see state.AdoptOrphan.
func (c *Client) AdoptOrphan(ctx context.Context, host, id string, o cluster.AdoptOptions) (api.Adoption, error) {
	return call[api.Adoption](ctx, c, api.RouteOrphanAdopt.With(host, id), o)
}

// RemoveOrphan deletes an orphan permanently.
func (c *Client) RemoveOrphan(ctx context.Context, host, id string) error {
	return c.Call(ctx, api.RouteOrphanRemove.With(host, id), nil, nil)
}

// Rebalance starts to even out the hosts' load and returns the operation. With DryRun it only returns the plan.
func (c *Client) Rebalance(ctx context.Context, r api.PlanRequest) (api.Operation, error) {
	return call[api.Operation](ctx, c, api.RouteRebalance, r)
}

// Maintain starts a rolling maintenance: it drains each host in turn, runs a hook on it and refills it.
func (c *Client) Maintain(ctx context.Context, r api.PlanRequest) (api.Operation, error) {
	return call[api.Operation](ctx, c, api.RouteMaintain, r)
}

// ActOnPlan approves, rejects, pauses, resumes or stops a plan.
func (c *Client) ActOnPlan(ctx context.Context, id, action string) (api.Operation, error) {
	return call[api.Operation](ctx, c, api.RoutePlanAction.With(id, action), nil)
}

// SetHost changes the reserve, labels and power settings of a host.
func (c *Client) SetHost(ctx context.Context, host string, r api.HostSetRequest) (api.Host, error) {
	return call[api.Host](ctx, c, api.RouteHostSet.With(host), r)
}

// Power powers a host on or off.
func (c *Client) Power(ctx context.Context, host string, on bool) (api.Host, error) {
	return call[api.Host](ctx, c, api.RouteHostPower.With(host), api.PowerRequest{On: on})
}

// Leave starts to drain a host and remove it, and returns the operation. With DryRun it only returns the plan.
func (c *Client) Leave(ctx context.Context, host string, r api.PlanRequest) (api.Operation, error) {
	return call[api.Operation](ctx, c, api.RouteLeave.With(host), r)
}

// RemoveHost removes a dead host and its containers from the cluster.
func (c *Client) RemoveHost(ctx context.Context, host string) (api.RemovedHost, error) {
	return call[api.RemovedHost](ctx, c, api.RouteHostRemove.With(host), nil)
}

// PreviewRemoveHost returns what RemoveHost would delete, and changes nothing.
func (c *Client) PreviewRemoveHost(ctx context.Context, host string) (api.RemovedHost, error) {
	return call[api.RemovedHost](ctx, c, api.RouteHostRemovePreview.With(host), nil)
}

// Settings returns the cluster's placement policy and automation settings.
func (c *Client) Settings(ctx context.Context) (api.Settings, error) {
	return call[api.Settings](ctx, c, api.RouteSettings, nil)
}

// UpdateSettings replaces the cluster's settings.
func (c *Client) UpdateSettings(ctx context.Context, s api.Settings) (api.Settings, error) {
	return call[api.Settings](ctx, c, api.RouteSettingsUpdate, s)
}

// Processes lists the processes of a running container.
func (c *Client) Processes(ctx context.Context, ct string) ([]api.Process, error) {
	return call[[]api.Process](ctx, c, api.RouteProcesses.With(ct), nil)
}

// ProcessOwner finds the container that a process on the agent's host belongs to.
func (c *Client) ProcessOwner(ctx context.Context, pid int) (api.ProcessOwner, error) {
	return call[api.ProcessOwner](ctx, c, api.RouteProcessOwner.With(pid), nil)
}

// Stats returns the usage of the running containers, sorted by CTID. It omits containers on hosts that do not answer.
func (c *Client) Stats(ctx context.Context) ([]api.Stats, error) {
	return call[[]api.Stats](ctx, c, api.RouteStats, nil)
}

// UsageHistory returns a container's usage over the last day.
func (c *Client) UsageHistory(ctx context.Context, ct string) (api.UsageHistory, error) {
	return call[api.UsageHistory](ctx, c, api.RouteUsageHistory.With(ct), nil)
}
