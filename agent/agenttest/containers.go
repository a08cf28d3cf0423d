package agenttest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Request returns the request for count stopped containers of the template "tiny". A count of 0 means one without a
// suffix.
func Request(name string, count int, ram int64) api.CreateRequest {
	return api.CreateRequest{
		Spec: cluster.Spec{Template: "tiny", Name: name, Limits: cluster.Limits{RAM: ram}}, Count: count,
	}
}

// Run creates a container of the template "tiny" on any host, and checks that it runs.
func (h *Host) Run(name string, ram int64) api.Container {
	h.T.Helper()
	c, err := h.Create(h.T.Context(),
		api.CreateRequest{
			Spec: cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: ram}}, Start: true,
		})
	Must(h.T, err)
	if c.State != cluster.Running {
		h.T.Fatalf("container %s is %s (%s), want running", name, c.State, c.Detail)
	}
	return c
}

// RunOn is Run on a given host. It retries during an election.
func (h *Host) RunOn(host, name string, ram int64) {
	h.T.Helper()
	Eventually(h.T, name+" runs", func() error {
		if c, err := h.Container(h.T.Context(), name); err == nil && c.State == cluster.Running {
			return nil
		}
		_, err := h.Create(h.T.Context(),
			api.CreateRequest{
				Spec: cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: ram}}, Host: host,
				Start: true,
			})
		return err
	})
}

// RunHere runs a container on h with the given settings, and waits until h's replica has them.
func (h *Host) RunHere(name string, set api.SetRequest) api.Container {
	h.T.Helper()
	// A restarted agent is ready before gossip announces it.
	Eventually(h.T, "the leader sees "+h.Config.Name, func() error {
		if peers := h.Cluster.Leader().Node().Services.Peers; !peers.Healthy(h.Config.Name) {
			return errors.New("it is " + peers.Condition(h.Config.Name))
		}
		return nil
	})
	_, err := h.Create(h.T.Context(),
		api.CreateRequest{
			Spec: cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: 16 << 20}},
			Host: h.Config.Name, Start: true,
		})
	Must(h.T, err)
	c, err := h.Set(h.T.Context(), name, set)
	Must(h.T, err)
	return c
}

// Act runs an action, such as "stop", and waits for its result.
func (h *Host) Act(ct, action string, r api.ActionRequest) api.Container {
	h.T.Helper()
	r.Wait = api.Duration(WaitTimeout)
	c, err := h.Action(h.T.Context(), ct, action, r)
	if err != nil {
		h.T.Fatalf("%s %s: %v", action, ct, err)
	}
	return c
}

// WantRejected checks that an action fails; see WantError.
func (h *Host) WantRejected(ct, action string, r api.ActionRequest, code api.Code, says ...string) {
	h.T.Helper()
	r.Wait = api.Duration(WaitTimeout)
	_, err := h.Action(h.T.Context(), ct, action, r)
	WantError(h.T, err, code, says...)
}

// Finished waits for an operation to finish and returns it.
func (h *Host) Finished(id string) api.Operation {
	h.T.Helper()
	var op api.Operation
	Eventually(h.T, "operation "+id+" ends", func() (err error) {
		op, err = h.Operation(h.T.Context(), id, 5*time.Second)
		if err == nil && !op.Final() {
			err = fmt.Errorf("it is %s", op.Status)
		}
		return err
	})
	return op
}

// WaitForState waits until a container has the given state and restart count.
func (h *Host) WaitForState(name string, state cluster.ContainerState, restarted int) api.Container {
	h.T.Helper()
	var c api.Container
	Eventually(h.T, name, func() (err error) {
		c, err = h.Container(h.T.Context(), name)
		if err != nil {
			return err
		}
		engineAgrees := h.Engine.Runs(c.ID) == (state == cluster.Running)
		if c.State != state || c.Restarted != restarted || !engineAgrees {
			err = fmt.Errorf("it is %s (%s), was restarted %d times", c.State, c.Detail, c.Restarted)
		}
		return err
	})
	return c
}

// WaitForHA waits until the API shows a container whose standby satisfies cond.
func (h *Host) WaitForHA(name, what string, cond func(api.HA) bool) (c api.Container) {
	h.T.Helper()
	Eventually(h.T, what, func() (err error) {
		if c, err = h.Container(h.T.Context(), name); err == nil && !cond(c.HA) {
			err = fmt.Errorf("it is on %s with %+v", c.Host, c.HA)
		}
		return err
	})
	return c
}

// WantEvent waits for an event whose detail contains each of says.
func (h *Host) WantEvent(kind cluster.EventType, says ...string) {
	h.T.Helper()
	Eventually(h.T, "the event "+string(kind), func() error {
		events, err := h.Events(h.T.Context(), api.EventQuery{})
		if !slices.ContainsFunc(events, func(e api.Event) bool {
			return e.Type == kind &&
				!slices.ContainsFunc(says, func(s string) bool { return !strings.Contains(e.Detail, s) })
		}) {
			return errors.Join(err, fmt.Errorf("there are only %+v", events))
		}
		return nil
	})
}

// RunWithData starts a container on a host with a volume of the same name. Both get a file "mark" that holds the name.
func (h *Host) RunWithData(name string) api.Container {
	h.T.Helper()
	_, err := h.CreateVolume(h.T.Context(), api.VolumeRequest{Name: name + "-data"})
	Must(h.T, err)
	c, err := h.Create(h.T.Context(), api.CreateRequest{
		Spec: cluster.Spec{
			Name: name, Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20},
			Mounts: []cluster.Mount{{Volume: name + "-data", Path: "/srv"}}, Labels: map[string]string{"tier": "gold"},
		}, Host: h.Config.Name, Start: true,
	})
	Must(h.T, err)
	for _, dir := range h.DataDirs(&c) {
		Must(h.T, os.WriteFile(filepath.Join(dir, "mark"), []byte(name), 0o600))
	}
	return c
}

// DataDirs returns the directories of a container's layer and first volume.
func (h *Host) DataDirs(c *api.Container) []string {
	return []string{
		filepath.Join(h.Engine.Dir, fmt.Sprint(c.ID), "layer"),
		filepath.Join(h.Engine.Dir, "volumes", c.Mounts[0].Source),
	}
}

// WantData checks the files "mark" of a container that RunWithData has created.
func (h *Host) WantData(c *api.Container, mark string) {
	h.T.Helper()
	for _, dir := range h.DataDirs(c) {
		if got, err := os.ReadFile(filepath.Join(dir, "mark")); string(got) != mark {
			h.T.Errorf("%s has the mark %q, want %q: %v", dir, got, mark, err)
		}
	}
}

// WantOrphans waits until the cluster has exactly the orphans with these names, and returns them sorted by name.
func (h *Host) WantOrphans(names ...string) (found []api.Orphan) {
	h.T.Helper()
	Eventually(h.T, "the orphans", func() error {
		list, err := h.Orphans(h.T.Context())
		found = list.Orphans
		slices.SortFunc(found, func(a, b api.Orphan) int { return strings.Compare(a.Name, b.Name) })
		if err == nil && !slices.EqualFunc(found, names,
			func(o api.Orphan, name string) bool { return o.Name == name }) {
			err = fmt.Errorf("got %+v, want %v", list, names)
		}
		return err
	})
	return found
}
