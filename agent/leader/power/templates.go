package power

import (
	"context"
	"fmt"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// HandOverTemplates copies the templates that only one host has to another, before that host is parked or leaves. It
// does nothing if the host is down, or if no other host is up and stores templates.
func (pc *Controller) HandOverTemplates(ctx context.Context, host string) error {
	if !pc.Peers.Alive(host) {
		return nil
	}
	s := pc.Store.State()
	for _, t := range s.TemplatesOnlyOn(host) {
		var err error
		for _, h := range s.Workers() {
			stays := h.State == cluster.HostActive || h.State == cluster.HostCordoned
			if h.Name == host || !stays || !pc.Peers.Alive(h.Name) {
				continue
			}
			if err = pc.Peers.Call(ctx, h.Name, api.RoutePeerTemplateFetch.With(t.Digest), nil, nil); err == nil {
				break
			}
		}
		if err != nil {
			return fmt.Errorf("%s has the only copy of template %s, and no other host could fetch it: %w; "+
				"repair that, and try again", host, t.Key(), err)
		}
	}
	return nil
}
