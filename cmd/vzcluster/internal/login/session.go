package login

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// withPassword asks for a password, and for a TOTP code if the cluster wants one.
func withPassword(ctx context.Context, e *command.Env, cl *client.Client, user, device string) (api.Session, error) {
	password, err := e.ReadSecret(ctx, "Password")
	if err != nil {
		return api.Session{}, err
	}
	if password == "" {
		return api.Session{}, api.Errorf(api.CodeUsage, "pass it on standard input", "missing password")
	}
	req := api.PasswordLogin{User: user, Password: password, Device: device}
	session, required := cl.LogIn(ctx, req)
	if api.CodeOf(required) != api.CodeTOTPRequired {
		return session, required
	}
	if req.Code, err = e.ReadSecret(ctx, "TOTP code"); err != nil {
		return session, err
	} else if req.Code == "" {
		return session, required
	}
	return cl.LogIn(ctx, req)
}

// browserTimeout is how long a login waits for the user to finish in the browser.
const browserTimeout = 5 * time.Minute

// withBrowser logs in through the identity provider, which sends the browser back to a port of this machine.
func withBrowser(ctx context.Context, e *command.Env, cl *client.Client, port int) (api.Session, error) {
	listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		return api.Session{}, api.Errorf(api.CodeFailed, "choose another port with --oidc-port",
			"cannot wait for the browser: %v", err)
	}
	defer listener.Close()
	req := api.OIDCStartRequest{RedirectURI: "http://" + listener.Addr().String() + "/"}
	start, err := cl.StartOIDCLogin(ctx, req)
	if err != nil {
		return api.Session{}, err
	}
	answers := make(chan url.Values, 1)
	server := &http.Server{ReadHeaderTimeout: 10 * time.Second}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("state") != start.State { // any page in the browser can call this port
			http.Error(w, "This answer belongs to another login.", http.StatusBadRequest)
			return
		}
		_, _ = io.WriteString(w, "Close this tab, and return to the terminal.\n")
		select {
		case answers <- r.URL.Query():
		default:
		}
	})
	go func() { _ = server.Serve(listener) }() // ends with the listener
	defer func() {
		finish, cancel := context.WithTimeout(ctx, time.Second) // lets the browser get its page
		defer cancel()
		_ = server.Shutdown(finish)
		_ = server.Close()
	}()
	e.Progressf("Open this address in a browser on this machine:\n%s", start.URL)
	select {
	case answer := <-answers:
		if answer.Has("error") {
			return api.Session{}, api.Errorf(api.CodeDenied, "", "the identity provider refused the login: %s %s",
				answer.Get("error"), answer.Get("error_description"))
		}
		return cl.FinishOIDCLogin(ctx, api.OIDCLogin{
			OIDCStartRequest: req, Verifier: start.Verifier, State: answer.Get("state"), Code: answer.Get("code"),
		})
	case <-time.After(browserTimeout):
		return api.Session{}, api.Errorf(api.CodeTimeout, "check that the identity provider knows the redirect URI "+
			req.RedirectURI, "the browser did not return within %s", browserTimeout)
	case <-ctx.Done():
		return api.Session{}, ctx.Err()
	}
}
