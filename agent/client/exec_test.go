package client

import (
	"context"
	"crypto/sha1"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
)

type roundTrip func(*http.Request) (*http.Response, error)

func (r roundTrip) RoundTrip(req *http.Request) (*http.Response, error) { return r(req) }

// Exec must give up on a dead host, even if each attempt takes seconds to fail.
func TestExecGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		c := &Client{
			base: "http://agent",
			http: &http.Client{Transport: roundTrip(func(r *http.Request) (*http.Response, error) {
				if asked++; asked > 1 {
					time.Sleep(2 * time.Second)
					return &http.Response{
						StatusCode: 500, Header: http.Header{},
						Body: io.NopCloser(strings.NewReader(`{"code":"failed","message":"host2 does not answer"}`)),
					}, nil
				}
				return brokenSession(r)
			})},
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		begun := time.Now()
		_, err := c.Exec(ctx, "web", api.Exec{Args: []string{"cat"}}, Streams{Stdout: io.Discard, Stderr: io.Discard})
		if took := time.Since(begun); err == nil || !strings.Contains(err.Error(), "was lost") ||
			took > 2*reconnectTimeout {
			t.Errorf("after %s, asked %d times: %v", took, asked, err)
		}
	})
}

// brokenSession accepts an exec session and closes its connection.
func brokenSession(r *http.Request) (*http.Response, error) {
	ours, theirs := net.Pipe()
	go func() {
		_, _ = theirs.Read(make([]byte, 1<<10)) // the Exec message
		theirs.Close()
	}()
	key := sha1.Sum([]byte(r.Header.Get("Sec-WebSocket-Key") + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"))
	return &http.Response{StatusCode: 101, Body: ours, Header: http.Header{
		"Connection": {"Upgrade"}, "Upgrade": {"websocket"},
		"Sec-Websocket-Accept": {base64.StdEncoding.EncodeToString(key[:])},
	}}, nil
}

func TestExecStopsWhenAccessIsDenied(t *testing.T) {
	for _, code := range []api.Code{api.CodeUnauthenticated, api.CodeDenied, api.CodeRateLimited, ""} {
		synctest.Test(t, func(t *testing.T) {
			asked := 0
			c := &Client{
				base: "http://agent",
				http: &http.Client{Transport: roundTrip(func(r *http.Request) (*http.Response, error) {
					if asked++; asked == 1 {
						return brokenSession(r)
					}
					if code == "" {
						return nil, &tls.CertificateVerificationError{Err: errors.New("the reason")}
					}
					body := `{"code":"` + string(code) + `","message":"the reason"}`
					return &http.Response{
						StatusCode: code.HTTP(), Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body)),
					}, nil
				})},
			}
			_, err := c.Exec(t.Context(), "web", api.Exec{Args: []string{"cat"}},
				Streams{Stdout: io.Discard, Stderr: io.Discard})
			if asked != 2 || !api.CodeOf(err).DeniesAccess() || !strings.Contains(err.Error(), "the reason") {
				t.Errorf("code %q: asked %d times: %v", code, asked, err)
			}
		})
	}
}
