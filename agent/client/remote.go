package client

import (
	"cmp"
	"crypto/tls"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// DefaultPort is the TCP port of an agent whose URL names none.
const DefaultPort = "7443"

// Remote describes how a user reaches a cluster over the network.
type Remote struct {
	URL   string // https://HOST:PORT of any host of the cluster
	Token string // API token; it is sent only to URL, and only after the server is verified
	// CA holds the only PEM certificates to trust. If it is empty, the system must trust the server for the name in
	// URL.
	CA []byte
	// ReloadCA, if set, returns the PEM certificates to trust now. The client calls it when CA does not vouch for the
	// server.
	ReloadCA func() []byte

	// UntrustedHint, if set, replaces the advice in the error about a server that cannot be verified.
	UntrustedHint string
}

// NewRemote returns a client that authenticates with an API token. It does not connect.
func NewRemote(r Remote) (*Client, error) {
	u, err := parseURL(r.URL)
	if err != nil {
		return nil, err
	}
	pins, err := parsePins(r.CA)
	if err != nil {
		return nil, err
	}
	token := strings.TrimSpace(r.Token)
	if strings.ContainsFunc(token, func(c rune) bool { return c <= ' ' || c > '~' }) {
		return nil, api.Errorf(api.CodeUsage, "copy only the output of 'vzcluster user token create'",
			"the API token contains invalid characters")
	}
	conf := tlsConfig(func(cs tls.ConnectionState) error {
		chain := cs.PeerCertificates
		var err error
		if len(pins) == 0 {
			err = verifyChain(chain, nil, u.Hostname())
		} else {
			err = pins.verify(chain, u.Hostname())
		}
		if err != nil && r.ReloadCA != nil {
			if now, _ := parsePins(r.ReloadCA()); now.verify(chain, u.Hostname()) == nil {
				return nil
			}
		}
		if err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
		}
		return nil
	})
	if slices.ContainsFunc(pins, isClusterCA) {
		conf.ServerName = cluster.PinnedServerName
	}
	c, err := New(u.String(), conf)
	if err != nil {
		return nil, err
	}
	c.untrustedHint = r.UntrustedHint
	c.http.Transport = &bearer{c.http.Transport.(*http.Transport), u.Host, token}
	return c, nil
}

// IsRemote reports whether the client uses the network instead of an agent's socket.
func (c *Client) IsRemote() bool { return !strings.HasPrefix(c.endpoint, "unix:") }

// NormalizeURL returns the address of an agent as https://HOST:PORT. The scheme and the port may be missing.
func NormalizeURL(address string) (string, error) {
	u, err := parseURL(address)
	if err != nil {
		return "", err
	}
	return u.String(), nil
}

func parseURL(address string) (*url.URL, error) {
	text := address
	if !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "https" || !namesOnlyHost(u) {
		return nil, api.Errorf(api.CodeUsage, "use https://HOST:PORT", "invalid agent address %q", address)
	}
	return &url.URL{
		Scheme: "https", Host: net.JoinHostPort(strings.ToLower(u.Hostname()), cmp.Or(u.Port(), DefaultPort)),
	}, nil
}

// namesOnlyHost reports whether u has a host, and no user, path, query or fragment.
func namesOnlyHost(u *url.URL) bool {
	if u.Hostname() == "" || u.User != nil {
		return false
	}
	return strings.Trim(u.Path, "/") == "" && u.RawQuery == "" && u.Fragment == ""
}

// tlsConfig replaces Go's verification with verify, which runs before the client sends any data.
func tlsConfig(verify func(tls.ConnectionState) error) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"}, InsecureSkipVerify: true,
		VerifyConnection: verify,
	}
}

// bearer adds an API token to the requests for one host, and refuses all others, such as those of a redirect.
type bearer struct {
	*http.Transport
	host, token string
}

// RoundTrip implements http.RoundTripper.
func (b *bearer) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "https" || r.URL.Host != b.host {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, api.Errorf(api.CodeFailed, "", "refused a redirect to %s://%s", r.URL.Scheme, r.URL.Host)
	}
	if b.token != "" {
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+b.token)
	}
	return b.Transport.RoundTrip(r)
}
