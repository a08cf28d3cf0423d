package client

import (
	"context"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Certificates returns the cluster's CA and the state of each host's certificate.
func (c *Client) Certificates(ctx context.Context) (api.CertificateStatus, error) {
	return call[api.CertificateStatus](ctx, c, api.RouteCertificates, nil)
}

// RotateCertificates replaces the CA and the gossip key, and waits for the hosts that are up. A remote client needs the
// returned CA for its next connection.
func (c *Client) RotateCertificates(ctx context.Context) (api.CertificateStatus, error) {
	return call[api.CertificateStatus](ctx, c, api.RouteCertificatesRotate, nil)
}

// InstallCertificate makes all hosts present a certificate to the users and browsers that connect to one of its names.
func (c *Client) InstallCertificate(
	ctx context.Context, req api.InstallCertificateRequest,
) (api.CertificateStatus, error) {
	return call[api.CertificateStatus](ctx, c, api.RouteCertificateInstall, req)
}

// UninstallCertificate removes the installed certificate.
func (c *Client) UninstallCertificate(ctx context.Context) error {
	return c.Call(ctx, api.RouteCertificateUninstall, nil, nil)
}

// CA returns the certificate of the cluster's CA. Every user may read it.
func (c *Client) CA(ctx context.Context) (api.Certificate, error) {
	return call[api.Certificate](ctx, c, api.RouteCA, nil)
}
