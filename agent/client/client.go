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
