package agent

import (
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// handleHostSet changes what is kept back on a host, its labels, and how it is switched off and on.
func (m *member) handleHostSet(_ http.ResponseWriter, r *http.Request) (any, error) {
	var req api.HostSetRequest
	if err := readJSON(r, &req); err != nil {
		return nil, err
	}
	h, err := applyHere[*cluster.Host](r.Context(), m, cluster.SetHost{
		Name: r.PathValue("host"), Reserve: req.Reserve, MaxContainers: req.MaxContainers, Labels: req.Labels, Power: req.Power,
	})
	if err != nil {
		return nil, err
	}
	return m.host(m.store.State(), h), nil
}

// handleHostRemove removes a host that is down, with its containers. For a GET request it only lists what
// would be lost.
func (m *member) handleHostRemove(_ http.ResponseWriter, r *http.Request) (any, error) {
	name := r.PathValue("host")
	switch h := m.store.State().Host(name); {
	case h == nil:
		return nil, notFound("host", name, "vzcluster host ls")
	case !m.down(r.Context(), name):
		return nil, api.Errorf(api.CodeConflict, "'vzcluster host leave "+name+"' moves everything off it first",
			"host %s is up; its containers would keep running outside of the cluster", name)
	}
	if r.Method != http.MethodDelete {
		return lostWith(m.store.State(), name), nil
	}
	if err := m.abortMovesOf(r.Context(), name); err != nil {
		return nil, err
	}
	for _, op := range m.store.State().Operations() {
		if op.Status == cluster.OpCommitted && op.From == name { // if that ended now, nobody would complete a held copy and let it go
			return nil, api.Errorf(api.CodeConflict, "try again when it has; if it is gone for good too, forget it first",
				"%s has not finished taking container %d over from %s", op.To, op.Container, name)
		}
	}
	removed := lostWith(m.store.State(), name)
	kept, err := applyHere[[]*cluster.Volume](r.Context(), m, cluster.RemoveHost{Name: name, Force: true, At: time.Now().UTC(), Lost: true})
	for _, v := range kept {
		removed.Kept = append(removed.Kept, api.NewVolume(v))
	}
	return removed, err
}

// lostWith lists the containers and volumes that only a host has.
func lostWith(s *cluster.State, host string) api.RemovedHost {
	lost := api.RemovedHost{Containers: api.ConvertAll(s.On(host), api.NewContainer), Volumes: []api.Volume{}}
	for _, v := range s.Volumes() {
		if v.Host == host {
			lost.Volumes = append(lost.Volumes, api.NewVolume(v))
		}
	}
	return lost
}

// handleSettings tells how the cluster places containers and what it does by itself.
func (m *member) handleSettings(http.ResponseWriter, *http.Request) (any, error) {
	s := m.store.State()
	return api.Settings{Policy: s.Policy(), Automation: s.Automation()}, nil
}

// handleSettingsWrite replaces the settings, all or nothing.
func (m *member) handleSettingsWrite(w http.ResponseWriter, r *http.Request) (any, error) {
	var req api.Settings
	if err := readJSON(r, &req); err != nil {
		return nil, err
	}
	if err := req.Policy.Check(); err != nil {
		return nil, err
	}
	if err := req.Automation.Check(); err != nil {
		return nil, err
	}
	if _, err := applyHere[*cluster.Policy](r.Context(), m, cluster.SetPolicy{Policy: req.Policy}); err != nil {
		return nil, err
	}
	if _, err := applyHere[*cluster.Automation](r.Context(), m, cluster.SetAutomation{Automation: req.Automation}); err != nil {
		return nil, err
	}
	return m.handleSettings(w, r)
}
