package server

import (
	"context"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// certificateAPI serves the routes of the CA and of the installed certificate.
type certificateAPI struct {
	store *store.Store
	peers *peer.Client
}

func (ca *certificateAPI) handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteCertificates:       rpc.JSON(ca.handleStatus),
		api.RouteCA:                 rpc.JSON(ca.handleCA),
		api.RouteCertificatesRotate: rpc.JSON(ca.handleRotate),
		api.RouteCertificateInstall: rpc.WithBody(ca.handleInstall),
		api.RouteCertificateUninstall: rpc.JSON(func(r *http.Request) (any, error) {
			return ca.store.Commit(r.Context(), state.InstallCertificate{})
		}),
	}
}

func (ca *certificateAPI) handleCA(*http.Request) (any, error) {
	settings := ca.store.State().Settings()
	if settings == nil {
		return nil, rpc.ErrNoQuorum()
	}
	return describeCertificate(settings.CACert)
}

func (ca *certificateAPI) handleStatus(*http.Request) (any, error) {
	s := ca.store.State()
	if s.Settings() == nil {
		return nil, rpc.ErrNoQuorum()
	}
	root, err := describeCertificate(s.Settings().CACert)
	if err != nil {
		return nil, err
	}
	t := s.Trust()
	status := api.CertificateStatus{CA: root, Rotating: t.Rotating(), Rotated: t.Rotated}
	if len(t.InstalledCert) > 0 {
		installed, err := describeCertificate(t.InstalledCert)
		if err != nil {
			return nil, err
		}
		status.Installed = &installed
	}
	status.Hosts = api.ConvertAll(s.Hosts(), func(h *cluster.Host) api.HostCredentials {
		c := h.Certificate
		return api.HostCredentials{
			Host: h.Name, Alive: ca.peers.Alive(h.Name), Key: h.Key, CA: c.CA, Expires: c.Expires,
			Current: c.CA == root.Fingerprint && c.Reached(t),
		}
	})
	return status, nil
}

func describeCertificate(certPEM []byte) (api.Certificate, error) {
	d, err := trust.Describe(certPEM)
	return api.Certificate{
		Fingerprint: d.Fingerprint, Names: d.Names, Issuer: d.Issuer, Expires: d.Expires, PEM: string(certPEM),
	}, err
}

// handleRotate requests a rotation, which the leader's duty performs, and waits for it.
func (ca *certificateAPI) handleRotate(r *http.Request) (any, error) {
	before, err := store.CommitAs[cluster.Trust](r.Context(), ca.store, state.RequestRotation{})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), rotationWait)
	defer cancel()
	if ca.store.WaitFor(ctx,
		func(s *state.State) bool { return s.Trust().Rotations > before.Rotations && !s.Trust().Rotating() }) != nil {
		return nil, api.Errorf(api.CodeTimeout, "it continues by itself; see 'vzcluster cert status'",
			"the rotation has not finished within %s", rotationWait)
	}
	ctx, cancel = context.WithTimeout(ctx, peer.DialTimeout)
	defer cancel()
	_ = ca.store.WaitFor(ctx, func(s *state.State) bool { // the status shows a host that reports later
		for _, h := range s.Hosts() {
			if ca.peers.Follows(h.Name) && !h.Certificate.Reached(s.Trust()) {
				return false
			}
		}
		return true
	})
	return ca.handleStatus(r)
}

func (ca *certificateAPI) handleInstall(r *http.Request, req api.InstallCertificateRequest) (any, error) {
	chain, err := trust.CheckInstallable([]byte(req.Cert), []byte(req.Key), time.Now())
	if err != nil {
		return nil, err
	}
	if _, err := ca.store.Commit(r.Context(), state.InstallCertificate{Cert: chain, Key: []byte(req.Key)}); err != nil {
		return nil, err
	}
	return ca.handleStatus(r)
}
