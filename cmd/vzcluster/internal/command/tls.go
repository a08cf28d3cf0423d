package command

import (
	"cmp"
	"crypto/tls"
	"errors"
	"io/fs"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

const defaultIdentity = "/var/lib/vzcluster/identity"

// tlsFor returns the TLS configuration for an endpoint; a socket needs none.
func (e *Env) tlsFor(endpoint string) (*tls.Config, error) {
	if !strings.HasPrefix(endpoint, "https://") {
		return nil, nil
	}
	return clientTLS(cmp.Or(e.Getenv("VZCLUSTER_IDENTITY"), defaultIdentity), endpoint)
}

// CheckToken checks the syntax of a join token. Only the cluster can tell whether it is valid.
func CheckToken(text string) error {
	if _, err := trust.ParseToken(text); err != nil {
		return errors.New("invalid join token; copy the complete output of 'vzcluster token create'")
	}
	return nil
}

// clientTLS authenticates with the host identity in dir and accepts any host of the same cluster as the server.
func clientTLS(dir, endpoint string) (*tls.Config, error) {
	const hint = "run this as root on a cluster host, set VZCLUSTER_IDENTITY, or use the agent's socket"
	id, err := trust.LoadIdentity(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, api.Errorf(api.CodeDenied, hint, "no host certificate in %s to authenticate with %s", dir, endpoint)
	case errors.Is(err, fs.ErrPermission):
		return nil, api.Errorf(api.CodeDenied, hint, "cannot read the host certificate in %s: permission denied", dir)
	case err != nil:
		return nil, api.Errorf(api.CodeFailed, hint, "%v", err)
	}
	conf, err := trust.ClientTLS(id, "", "http/1.1")
	if err != nil {
		return nil, api.Errorf(api.CodeFailed, hint, "%v", err)
	}
	return conf, nil
}
