package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/terraform-plugin-framework/diag"
	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-go/tftypes"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// stepTimeout bounds one step for one resource, including the wait for a migration or backup that has locked it.
const stepTimeout = 20 * time.Minute

// errGone means that the object of a resource does not exist.
var errGone = errors.New("it does not exist")

var errExists = errors.New("it already exists; import it, or choose another name")

// kind is a type of resource. Its functions get the attributes that are known and not null as o.
type kind struct {
	name       string
	attributes []attribute
	holdsFiles bool // a replacement deletes data

	check func(o object) error // of a configuration for which isComplete holds; may be nil
	// create returns the attributes of the new object. update follows with o as the changes, so create may edit o.
	create func(s step, o object) (object, error)
	// read returns the current attributes that it can know, or errGone. For an import, o has only id.
	read func(s step, o object) (object, error)
	// update applies the attributes that the plan changes. A removed one has its default. It may be repeated.
	update func(s step, o, changes object) error
	remove func(s step, o object) error

	// These describe create, update and remove for a dry run. has is the result of read.
	creation  func(o object) (api.DryRunStep, error)
	change    func(has, o, changes object) (api.DryRunStep, error)
	removal   func(o object) api.DryRunStep
	omissible []string // the attributes whose omission never causes a refusal
}

// step is one request of Terraform.
type step struct {
	context.Context
	cl    *client.Client
	diags *diag.Diagnostics
}

// whenUnlocked calls do, and again while an operation such as a migration has locked the object.
func (s step) whenUnlocked(do func(step) error) error {
	for {
		if err := do(s); api.CodeOf(err) != api.CodeLocked || wait.Sleep(s, time.Second) != nil {
			return err
		}
	}
}

// warn shows the notes of the API to the user.
func (s step) warn(subject string, notes ...string) {
	for _, note := range notes {
		s.diags.AddWarning("Note about "+subject, note)
	}
}

// projectOf returns the project of a new object. Call it after the first response, which names a user's own project.
func (s step) projectOf(o object) string {
	if o.text("project") != "" {
		return o.text("project")
	}
	return cluster.ProjectName(s.cl.SelectedProject())
}

// find returns the element that has an id, which is PROJECT/NAME, or else the name in o. It fails with errGone.
func find[T any](s step, o object, all []T, id func(T) string) (found T, err error) {
	ref := o.text("id")
	if ref == "" {
		ref = o.text("name")
	}
	if !strings.Contains(ref, "/") {
		ref = s.projectOf(o) + "/" + ref
	}
	i := slices.IndexFunc(all, func(v T) bool { return id(v) == ref })
	if i < 0 {
		return found, errGone
	}
	return all[i], nil
}

// plan returns the planned attributes, and the keys of those that replace the resource. prior is nil for a new one.
func (k kind) plan(config, prior values) (planned values, replacing []string) {
	planned = values{}
	for _, a := range k.attributes {
		switch c := config[a.Key]; {
		case prior != nil:
			planned[a.Key] = a.plan(c, prior[a.Key])
		case c.IsNull() && a.mode >= chosen:
			planned[a.Key] = a.unknown()
		default:
			planned[a.Key] = c
		}
	}
	changed := func(key string) bool { return prior != nil && !planned[key].Equal(prior[key]) }
	had := prior.object()
	for _, a := range k.attributes {
		existed := a.partOf == "" || had.text(a.partOf) != ""
		if changed(a.Key) && a.Effect == setting.AtCreation && existed {
			if v := planned[a.Key]; !v.IsFullyKnown() || !a.satisfied(a.words(prior[a.Key]), a.words(v)) {
				replacing = append(replacing, a.Key)
			}
		}
		if slices.ContainsFunc(a.follows, changed) {
			planned[a.Key] = a.unknown()
		}
	}
	return planned, replacing
}

// changes returns the attributes that differ between a state and a plan.
func (k kind) changes(prior, planned values) object {
	changes := object{}
	for _, a := range k.attributes {
		was := prior[a.Key]
		v := planned[a.Key]
		staysNull := was.IsNull() && v.IsNull()
		if !v.IsFullyKnown() || staysNull {
			continue
		}
		if was.IsNull() || !v.Equal(was) {
			changes[a.Key] = a.words(v)
		}
	}
	return changes
}

// clusterResource connects a kind to the framework.
type clusterResource struct {
	kind
	session
}

// session is what the resources of one provider share.
type session struct {
	cl      *client.Client
	checker *planChecker
}

func (r *clusterResource) Metadata(_ context.Context, req resource.MetadataRequest, resp *resource.MetadataResponse) {
	resp.TypeName = req.ProviderTypeName + "_" + r.name
}

func (r *clusterResource) Schema(_ context.Context, _ resource.SchemaRequest, resp *resource.SchemaResponse) {
	resp.Schema.Attributes = map[string]schema.Attribute{}
	for _, a := range r.attributes {
		resp.Schema.Attributes[a.Key] = a.schema()
	}
}

func (r *clusterResource) Configure(_ context.Context, req resource.ConfigureRequest, _ *resource.ConfigureResponse) {
	r.session, _ = req.ProviderData.(session)
}

func (r *clusterResource) ValidateConfig(
	_ context.Context, req resource.ValidateConfigRequest, resp *resource.ValidateConfigResponse,
) {
	o := split(req.Config.Raw).object()
	for _, a := range r.attributes {
		if !o.has(a.Key) {
			continue
		}
		_, err := parse.One(a.Setting, o[a.Key])
		text := o.text(a.Key)
		takesName := slices.Contains([]string{"name", "project", "template", "network"}, a.Key)
		isPlainName := text != "" && !strings.Contains(text, "/")
		if takesName && !isPlainName {
			// The cluster would report another name, so that every plan would replace the resource.
			err = fmt.Errorf("invalid %s %q; give a name without a project", a.Key, text)
		}
		if err != nil {
			resp.Diagnostics.AddAttributeError(path.Root(a.Key), "Invalid value", err.Error())
		}
	}
	if r.check != nil && r.isComplete(split(req.Config.Raw)) && !resp.Diagnostics.HasError() {
		if err := r.check(o); err != nil {
			resp.Diagnostics.AddError("Invalid "+r.name, err.Error())
		}
	}
}

func (r *clusterResource) ModifyPlan(
	ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse,
) {
	if req.Plan.Raw.IsNull() {
		r.checkPlan(ctx, req, resp)
		return
	}
	prior := split(req.State.Raw)
	planned, replacing := r.plan(split(req.Config.Raw), prior)
	resp.Plan.Raw = join(req.Plan.Raw, planned)
	for _, key := range replacing {
		resp.RequiresReplace.Append(path.Root(key))
	}
	had := prior.object()
	if r.holdsFiles && slices.Equal(replacing, []string{"storage"}) {
		resp.Diagnostics.AddAttributeError(path.Root("storage"), "The storage pool cannot change in place",
			fmt.Sprintf("the %s %s is in storage pool %s; keep that value, or first move the container and its "+
				"volumes with 'vzcluster migrate CT --storage NAME'", r.name, had.text("name"), had.text("storage")))
		return
	}
	if len(replacing) > 0 && r.holdsFiles {
		resp.Diagnostics.AddWarning(fmt.Sprintf("The %s %s is replaced", r.name, had.text("name")),
			fmt.Sprintf("%s cannot change in place, and the new %s does not get the files of the old one",
				strings.Join(replacing, " and "), r.name))
	}
	for _, a := range r.attributes {
		v := planned[a.Key]
		if a.onlyAdd == "" || len(replacing) > 0 || !v.IsFullyKnown() {
			continue
		}
		if slices.ContainsFunc(had[a.Key], func(word string) bool { return !slices.Contains(a.words(v), word) }) {
			resp.Diagnostics.AddAttributeWarning(path.Root(a.Key), "The removal has no effect", a.onlyAdd)
		}
	}
	r.checkPlan(ctx, req, resp)
}

// join returns an object of the same type as like.
func join(like tftypes.Value, v values) tftypes.Value {
	return tftypes.NewValue(like.Type(), map[string]tftypes.Value(v))
}

// run calls do, and reports its error.
func (r *clusterResource) run(
	ctx context.Context, diags *diag.Diagnostics, verb string, o object, do func(step) error,
) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if err := (step{ctx, r.cl, diags}).whenUnlocked(do); err != nil {
		diags.AddError(strings.TrimSpace(fmt.Sprintf("Failed to %s %s %s", verb, r.name, o.text("name"))), err.Error())
	}
}

// current is like read, but refuses an answer without a leader. An object that is missing from it may well exist.
func (r *clusterResource) current(s step, o object) (object, error) {
	has, err := r.read(s, o)
	if s.cl.Stale() {
		return nil, errors.New("the host has no leader, so its answer may be outdated; see 'vzcluster status'")
	}
	return has, err
}

// settle returns the planned values, with the unknown ones taken from has. Terraform lets no other value differ from
// the plan, so the next refresh records a migration that happened meanwhile.
func (k kind) settle(planned values, has object) values {
	state := values{}
	for _, a := range k.attributes {
		switch v := planned[a.Key]; {
		case v.IsFullyKnown():
			state[a.Key] = v
		case has.has(a.Key):
			state[a.Key] = a.value(has[a.Key])
		default:
			state[a.Key] = a.null()
		}
	}
	return state
}

// apply makes the changes to an existing object, and returns the new state.
func (r *clusterResource) apply(s step, o, changes object, planned values) (values, error) {
	if err := r.update(s, o, changes); err != nil {
		return nil, err
	}
	has, err := r.read(s, o)
	return r.settle(planned, has), err
}

func (r *clusterResource) Create(ctx context.Context, req resource.CreateRequest, resp *resource.CreateResponse) {
	r.checker.off.Store(true)
	planned := split(req.Plan.Raw)
	o := planned.object()
	var made object
	r.run(ctx, &resp.Diagnostics, "create", o, func(s step) (err error) {
		if made == nil {
			// The API accepts some repeated requests. A later destroy would then remove an object of someone else.
			if _, err := r.current(s, o); err == nil {
				return errExists
			} else if !errors.Is(err, errGone) {
				return err
			}
			if made, err = r.create(s, o); err != nil {
				return err
			}
			resp.State.Raw = join(req.Plan.Raw, r.settle(planned, made)) // Terraform must know it if the rest fails
		}
		state, err := r.apply(s, r.settle(planned, made).object(), o, planned)
		if err == nil {
			resp.State.Raw = join(req.Plan.Raw, state)
		}
		return err
	})
}

func (r *clusterResource) Read(ctx context.Context, req resource.ReadRequest, resp *resource.ReadResponse) {
	state := split(req.State.Raw)
	o := state.object()
	r.run(ctx, &resp.Diagnostics, "read", o, func(s step) error {
		has, err := r.current(s, o)
		if errors.Is(err, errGone) {
			resp.State.RemoveResource(ctx)
			return nil
		}
		for _, a := range r.attributes {
			if words, known := has[a.Key]; known && o.has("name") {
				state[a.Key] = a.refresh(state[a.Key], words)
			} else if known { // an import has all values, so that any configuration that equals them plans nothing
				state[a.Key] = a.value(words)
			}
		}
		resp.State.Raw = join(req.State.Raw, state)
		r.checker.refreshed(r.kind, state.object())
		return err
	})
}

func (r *clusterResource) Update(ctx context.Context, req resource.UpdateRequest, resp *resource.UpdateResponse) {
	r.checker.off.Store(true)
	planned := split(req.Plan.Raw)
	o := planned.object()
	r.run(ctx, &resp.Diagnostics, "change", o, func(s step) error {
		state, err := r.apply(s, o, r.changes(split(req.State.Raw), planned), planned)
		if err == nil {
			resp.State.Raw = join(req.Plan.Raw, state)
		}
		return err
	})
}

func (r *clusterResource) Delete(ctx context.Context, req resource.DeleteRequest, resp *resource.DeleteResponse) {
	r.checker.off.Store(true)
	o := split(req.State.Raw).object()
	r.run(ctx, &resp.Diagnostics, "destroy", o, func(s step) error {
		has, err := r.current(s, o)
		switch {
		case errors.Is(err, errGone):
			return nil
		case err != nil:
			return err
		case has.text("id") != o.text("id") || has.text("created") != o.text("created"):
			return fmt.Errorf("another %s has taken its name since the plan; plan again", r.name)
		}
		return r.remove(s, o)
	})
}

func (r *clusterResource) ImportState(
	ctx context.Context, req resource.ImportStateRequest, resp *resource.ImportStateResponse,
) {
	resource.ImportStatePassthroughID(ctx, path.Root("id"), req, resp)
}
