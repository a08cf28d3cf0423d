package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// This file has the methods that do more than pass their arguments to a route. The others are generated.

// query returns the pairs of names and values whose value is not empty.
func query(pairs ...string) url.Values {
	q := url.Values{}
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			q.Set(pairs[i], pairs[i+1])
		}
	}
	return q
}

// CreateToken creates a join token. A ttl of 0 means one hour.
func (c *Client) CreateToken(ctx context.Context, ttl time.Duration) (api.TokenReply, error) {
	return call[api.TokenReply](ctx, c, api.RouteTokenCreate, api.TokenRequest{TTL: api.Duration(ttl)})
}

// Reconnect makes the agent exchange addresses with the host of its cluster at address. It needs no leader.
func (c *Client) Reconnect(ctx context.Context, address string) (api.ReconnectReply, error) {
	return call[api.ReconnectReply](ctx, c, api.RouteReconnect, api.ReconnectRequest{Address: address})
}

// SetHostState cordons or activates a host.
func (c *Client) SetHostState(ctx context.Context, host string, state cluster.HostState) (api.Host, error) {
	return call[api.Host](ctx, c, api.RouteHostState.With(host), api.HostStateRequest{State: state})
}

// StopOperationNow is like StopOperation, and also stops the running migrations of a plan.
func (c *Client) StopOperationNow(ctx context.Context, id string) (api.Operation, error) {
	return call[api.Operation](ctx, c, api.RouteOperationStop.With(id).Query(url.Values{"now": {"1"}}), nil)
}

// Reach lets a host connect to a published TCP port of a target host, or to the port of its agent.
func (c *Client) Reach(ctx context.Context, host, target string, port uint16) (api.Reach, error) {
	return call[api.Reach](ctx, c, api.RouteReach.With(host, target, port), nil)
}

// ContainerWithDrops is like Container, but also asks the container's host for dropped frames and relaxed units.
func (c *Client) ContainerWithDrops(ctx context.Context, ct string) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteContainer.With(ct).Query(url.Values{"dropped": {"1"}}), nil)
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

// SetFloating replaces the floating addresses of a NAT network. Without addresses it removes them.
func (c *Client) SetFloating(ctx context.Context, network string, addresses ...string) (api.Network, error) {
	return call[api.Network](ctx, c, api.RouteNetworkFloating.With(network), api.FloatingRequest{Addresses: addresses})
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

// Mount mounts a stopped container's root file system on its host. If snapshot is set, it mounts that snapshot
// read-only.
func (c *Client) Mount(ctx context.Context, ct, snapshot string) (api.MountReply, error) {
	return call[api.MountReply](ctx, c, api.RouteMount.With(ct), api.MountRequest{Snapshot: snapshot})
}

// Unmount undoes Mount. It is idempotent.
func (c *Client) Unmount(ctx context.Context, ct, snapshot string) error {
	return c.Call(ctx, api.RouteUnmount.With(ct), api.MountRequest{Snapshot: snapshot}, nil)
}

// Disk returns the disk usage of a container, or of all containers by CTID if ct is empty. It omits containers on hosts
// that do not answer.
func (c *Client) Disk(ctx context.Context, ct string) ([]api.Disk, error) {
	return call[[]api.Disk](ctx, c, api.RouteDisk.Query(query("ct", ct)), nil)
}

// Power powers a host on or off.
func (c *Client) Power(ctx context.Context, host string, on bool) (api.Host, error) {
	return call[api.Host](ctx, c, api.RouteHostPower.With(host), api.PowerRequest{On: on})
}

// ProcessOwner finds the container that a process on the agent's host belongs to.
func (c *Client) ProcessOwner(ctx context.Context, pid int) (api.ProcessOwner, error) {
	return call[api.ProcessOwner](ctx, c, api.RouteProcessOwner.With(pid), nil)
}

// APITokens lists the API tokens of a user, or of all users if the name is empty, without their secrets.
func (c *Client) APITokens(ctx context.Context, user string) ([]api.APIToken, error) {
	return call[[]api.APIToken](ctx, c, api.RouteAPITokens.Query(query("user", user)), nil)
}

// CreateAPIToken creates an API token for a user. A ttl of 0 means api.DefaultAPITokenTTL.
func (c *Client) CreateAPIToken(ctx context.Context, user string, ttl time.Duration) (api.APIToken, error) {
	return call[api.APIToken](ctx, c, api.RouteAPITokenCreate.With(user), api.APITokenRequest{TTL: api.Duration(ttl)})
}

// CreateOwnToken creates an API token for the caller's user. A ttl of 0 means api.DefaultAPITokenTTL, or the longest
// lifetime that the caller may choose if that is shorter.
func (c *Client) CreateOwnToken(ctx context.Context, ttl time.Duration) (api.APIToken, error) {
	return call[api.APIToken](ctx, c, api.RouteAccountTokenCreate, api.APITokenRequest{TTL: api.Duration(ttl)})
}

// SetPassword sets the password of any user, and ends the user's sessions.
func (c *Client) SetPassword(ctx context.Context, user, password string) error {
	return c.Call(ctx, api.RouteUserPassword.With(user), api.PasswordRequest{Password: password}, nil)
}

// ResizeVolume sets the size in bytes of a managed volume. The notes name a container that needs a restart for it.
func (c *Client) ResizeVolume(ctx context.Context, name string, size int64) (api.Volume, error) {
	return call[api.Volume](ctx, c, api.RouteVolumeResize.With(name), api.VolumeResizeRequest{Size: size})
}

// ResizeVolumeBy is like ResizeVolume, but adds delta bytes to the current size. delta must not be 0.
func (c *Client) ResizeVolumeBy(ctx context.Context, name string, delta int64) (api.Volume, error) {
	if delta == 0 { // the request would remove the limit
		return api.Volume{}, api.Errorf(api.CodeUsage, "", "cannot resize volume %s by 0 bytes", name)
	}
	return call[api.Volume](ctx, c, api.RouteVolumeResize.With(name), api.VolumeResizeRequest{Delta: delta})
}

// DeleteStoragePool removes an unused storage pool from one host, or from the cluster if host is empty. With force,
// hosts that cannot check it do not prevent that.
func (c *Client) DeleteStoragePool(ctx context.Context, name, host string, force bool) error {
	q := query("host", host)
	if force {
		q.Set("force", "1")
	}
	return c.Call(ctx, api.RouteStoragePoolDelete.With(name).Query(q), nil, nil)
}

// Usage returns the usage records of a month such as "2026-12", or of the current month if that is empty. It fails with
// api.CodeNotFound for a month that has no records.
func (c *Client) Usage(ctx context.Context, month string) (api.UsageReport, error) {
	return call[api.UsageReport](ctx, c, api.RouteUsage.Query(query("month", month)), nil)
}

// TestNotificationTarget sends a test notification from a host, or from the leader if host is empty. It returns the
// sender once the target's server has accepted the notification.
func (c *Client) TestNotificationTarget(ctx context.Context, name, host string) (api.NotificationTest, error) {
	return call[api.NotificationTest](ctx, c, api.RouteNotificationTest.With(name), api.NotificationTest{Host: host})
}
