package client

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Changes compares the files of a container at or below a path. An empty since stands for the container's template, and
// an empty snapshot for its current files.
func (c *Client) Changes(ctx context.Context, ct, path, since, snapshot string) (api.Changes, error) {
	q := query("path", path, "since", since, "snapshot", snapshot)
	return call[api.Changes](ctx, c, api.RouteChanges.With(ct).Query(q), nil)
}

// Capture is a stream of the frames of a container's interface.
type Capture struct {
	response *http.Response
	decoder  *json.Decoder
}

// Capture starts a capture, which lasts until ctx is done or it is closed.
func (c *Client) Capture(ctx context.Context, ct, nic string) (*Capture, error) {
	response, err := c.do(ctx, api.RouteCapture.With(ct).Query(url.Values{"interface": {nic}}), "", nil)
	if err != nil {
		return nil, err
	}
	return &Capture{response: response, decoder: json.NewDecoder(response.Body)}, nil
}

// Next waits for a frame. Its error says why the capture has ended.
func (c *Capture) Next() (frame api.Frame, err error) {
	err = c.decoder.Decode(&frame)
	if err == nil {
		return frame, nil
	}
	if reason := c.response.Trailer.Get(api.TrailerError); errors.Is(err, io.EOF) && reason != "" {
		return frame, api.Errorf(api.CodeFailed, "", "the capture has ended: %s", reason)
	}
	return frame, api.Errorf(api.CodeFailed, "start another one", "the capture was interrupted: %v", err)
}

// Close ends the capture.
func (c *Capture) Close() error { return c.response.Body.Close() }
