package main

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/terraform-plugin-framework/resource"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// planChecker asks the cluster whether each creation of a plan would succeed. Terraform plans one resource at a time,
// after those that it depends on. The checker therefore records the changes so far, and the cluster assumes them.
type planChecker struct {
	off atomic.Bool // by the configuration, or because the apply has begun

	mu      sync.Mutex // held during a check, so that the next one sees its result
	changes []plannedChange
	// unplanned holds the objects that were refreshed, and not planned since, by kind.key. Terraform plans a tainted
	// resource like a new one, so nothing else shows that it replaces an object.
	unplanned map[string]object
	// incomplete is set if a project, network or volume has unknown values, on which other resources may depend.
	incomplete bool
}

// plannedChange is a change that later checks assume.
type plannedChange struct {
	key  string // of the existing object that it changes, if any
	step api.DryRunStep
}

// priorKey names the private data that connects the two plans of a replacement. The second one has no prior state.
const priorKey = "prior"

// key identifies an existing object among those of all kinds.
func (k kind) key(o object) string { return k.name + " " + o.text("id") }

func (c *planChecker) refreshed(k kind, o object) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unplanned[k.key(o)] = o
}

// record adds a change, in place of an earlier one of the same existing object.
func (c *planChecker) record(key string, step api.DryRunStep) {
	c.changes = slices.DeleteFunc(c.changes, func(old plannedChange) bool { return key != "" && old.key == key })
	if ct := step.Container; ct != nil { // these are large, and affect no other resource
		ct.UserData = ""
		ct.RootAccess = api.RootAccess{}
		ct.Env = nil
	}
	c.changes = append(c.changes, plannedChange{key, step})
}

// assumed returns the recorded steps, without the containers that exceed the limit of a request.
func (c *planChecker) assumed() (steps []api.DryRunStep) {
	containers := 0
	for _, change := range c.changes {
		if change.step.Container != nil {
			containers++
		}
		if containers > api.MaxAssumedContainers {
			change.step.Container = nil
		}
		if change.step != (api.DryRunStep{}) {
			steps = append(steps, change.step)
		}
	}
	return steps
}

// checkPlan records the planned change of a resource, and checks it if it is a creation.
func (r *clusterResource) checkPlan(
	ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse,
) {
	if r.checker == nil || r.checker.off.Load() {
		return
	}
	r.checker.mu.Lock()
	defer r.checker.mu.Unlock()
	config := split(req.Config.Raw)
	prior := split(req.State.Raw)
	had := prior.object()
	r.run(ctx, &resp.Diagnostics, "plan", config.object(), func(s step) error {
		if req.Plan.Raw.IsNull() {
			r.checker.record(r.key(had), r.removal(had))
			return nil
		}
		if prior == nil {
			text, _ := req.Private.GetKey(ctx, priorKey) // the key is valid
			_ = json.Unmarshal(text, &had)               // a new resource has none
			return r.checkCreation(s, config, had)
		}
		delete(r.checker.unplanned, r.key(had))
		text, _ := json.Marshal(object{"id": had["id"], "trash": had["trash"]}) // it has only strings
		resp.Diagnostics.Append(resp.Private.SetKey(ctx, priorKey, text)...)
		if len(resp.RequiresReplace) == 0 && !resp.Plan.Raw.Equal(req.State.Raw) {
			r.recordUpdate(s, config, prior, split(resp.Plan.Raw))
		}
		return nil
	})
}

// recordUpdate records a change in place, such as a higher quota, which a new resource may need.
func (r *clusterResource) recordUpdate(s step, config, prior, planned values) {
	o := planned.object()
	has, err := r.read(s, prior.object())
	var change api.DryRunStep
	if err == nil {
		change, err = r.change(has, o, r.changes(prior, planned))
	}
	if err == nil {
		r.checker.record(r.key(o), change)
	}
	if err != nil || !r.isComplete(config) {
		r.noteIncomplete()
	}
}

// isComplete reports whether the known values of a configuration can be judged without the unknown ones.
func (k kind) isComplete(config values) bool {
	for key, value := range config {
		if !value.IsFullyKnown() && !slices.Contains(k.omissible, key) {
			return false
		}
	}
	return true
}

func (r *clusterResource) noteIncomplete() {
	if r.name != "container" { // nothing needs a container
		r.checker.incomplete = true
	}
}

// checkCreation returns the error that the creation of an object would cause. old is the object that it replaces, and
// is empty if Terraform has not named one.
func (r *clusterResource) checkCreation(s step, config values, old object) error {
	c := r.checker
	o := config.object()
	knowsProject := config["project"].IsNull() || o.has("project")
	if knowsProject && o.has("name") {
		has, err := r.current(s, o)
		switch {
		case errors.Is(err, errGone):
		case err != nil:
			return err
		case !old.has("id") && c.unplanned[r.key(has)] != nil:
			old = c.unplanned[r.key(has)]
		case r.key(has) == r.key(old):
		case !slices.ContainsFunc(c.changes, func(p plannedChange) bool { return p.key == r.key(has) }):
			return errExists
		}
	}
	if old.has("id") {
		c.record(r.key(old), r.removal(old))
	}

	creation, err := r.creation(o)
	if r.isComplete(config) && !c.incomplete {
		if err == nil {
			err = c.ask(s, creation)
		}
		if err == nil {
			c.record("", creation)
		}
		return err
	}
	r.noteIncomplete()
	if err == nil && creation.Container == nil {
		c.record("", creation)
	}
	if knowsProject && o.has("template") {
		return c.checkTemplate(s, config)
	}
	return nil
}

// checkTemplate checks the attributes of a container that are valid or invalid whatever the others are.
func (c *planChecker) checkTemplate(s step, config values) error {
	o := config.object()
	independent := []string{"project", "name", "template", "hostname", "entrypoint", "ssh_keys", "password"}
	if config["entrypoint"].IsFullyKnown() {
		independent = append(independent, "user_data")
	}
	maps.DeleteFunc(o, func(key string, _ []string) bool { return !slices.Contains(independent, key) })
	o["ip"] = []string{"none"}
	req, err := createRequest(o)
	if err != nil {
		return err
	}
	req.WaitForCapacity = true
	err = c.ask(s, api.DryRunStep{Container: &req})
	if code := api.CodeOf(err); code == api.CodeNotFound || code == api.CodeUsage {
		return err
	}
	return nil // the omitted attributes may avoid any other refusal, such as that of a quota
}

// ask returns the cluster's refusal of a step. A plan that cannot be checked only gets a warning.
func (c *planChecker) ask(s step, check api.DryRunStep) error {
	me, err := s.cl.WhoAmI(s)
	if err != nil {
		return err
	}
	if !me.Role.Includes(cluster.RoleOperator) {
		s.warn("the plan", "the cluster does not check the plan of a viewer, so the apply may fail")
		return nil
	}
	err = s.cl.DryRun(s, api.DryRunRequest{Assume: c.assumed(), Check: check})
	if api.CodeOf(err) == api.CodeTooLarge {
		s.warn("the plan", "it is too large for the cluster to check, so the apply may fail")
		return nil
	}
	return err
}
