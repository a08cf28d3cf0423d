package agenttest

import (
	"crypto/tls"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// User calls a host's port without a client certificate. Its fields may be changed between calls.
type User struct {
	T      *testing.T
	URL    string // of the host, without a path
	Token  string
	Header http.Header // of every request
	HTTP   *http.Client
}

// As returns a caller of this host with an API token, which may be empty.
func (h *Host) As(token string) *User {
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"http/1.1"}},
	}
	h.T.Cleanup(transport.CloseIdleConnections)
	h.users.Store(transport, nil)
	return &User{h.T, "https://" + h.Config.Advertise, token, http.Header{}, &http.Client{Transport: transport}}
}

// NewUser creates a user and returns an API token.
func (h *Host) NewUser(name string, role cluster.Role, project string) string {
	h.T.Helper()
	_, err := h.CreateUser(h.T.Context(), api.UserRequest{Name: name, Role: role, Project: project})
	Must(h.T, err)
	token, err := h.CreateAPIToken(h.T.Context(), name, 0)
	Must(h.T, err)
	return token.Token
}

// Open sends a request. The caller closes the response's body.
func (u *User) Open(route api.Route, body string) *http.Response {
	u.T.Helper()
	req, err := http.NewRequestWithContext(u.T.Context(), route.Method(), u.URL+route.Path(), strings.NewReader(body))
	Must(u.T, err)
	req.Header = u.Header.Clone()
	if u.Token != "" {
		req.Header.Set("Authorization", "Bearer "+u.Token)
	}
	res, err := u.HTTP.Do(req)
	Must(u.T, err)
	return res
}

// Call sends a request, and returns the status and the body of the response.
func (u *User) Call(route api.Route, body string) (status int, response string) {
	u.T.Helper()
	res := u.Open(route, body)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	Must(u.T, err)
	return res.StatusCode, string(text)
}

// Want checks the status of a response, where 200 stands for any success, and returns its body.
func (u *User) Want(status int, route api.Route, body string) string {
	u.T.Helper()
	got, text := u.Call(route, body)
	wantedSuccess := status == http.StatusOK && got/100 == 2
	if got != status && !wantedSuccess {
		u.T.Errorf("%s %s: status %d, want %d: %s", route, body, got, status, text)
	}
	return text
}
