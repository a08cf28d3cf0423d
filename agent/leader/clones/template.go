package clones

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// largeLayer is the size in bytes from which several clones get a template instead of a copy each.
const largeLayer = 32 << 20

// baseTemplate returns the template below the layer that is cloned, or nil if the user's project may not use it.
func (j *job) baseTemplate(user *cluster.Container) *cluster.Template {
	digest := j.source.Digest
	if snap := j.source.Snapshot(j.begin.Snapshot); snap != nil {
		digest = snap.Digest
	}
	return j.Store.State().TemplateOf(user, digest)
}

// needsTemplate reports whether to try a template of the source's files before copies of its layer.
func (j *job) needsTemplate(ctx context.Context) bool {
	t := j.baseTemplate(&j.begin.Clone)
	if t == nil { // it belongs to another project
		return true
	}
	// A template would lose the nested containers, and the state of cloud-init.
	losesFiles := slices.Contains(j.source.Features, cluster.FeatureNesting) || t.CloudInit
	if j.Count == 1 || losesFiles {
		return false
	}
	if j.begin.Snapshot != "" { // only its host can measure that layer
		return true
	}
	layer, _ := j.Measure(ctx, j.source)
	return layer >= largeLayer
}

// makeTemplate gives the clones a nameless template, if one can hold the source's files as they are. Otherwise they get
// copies of its layer. It fails only if they cannot use the template below that layer.
func (j *job) makeTemplate(ctx context.Context) error {
	mayCopy := j.baseTemplate(&j.begin.Clone) != nil
	route := api.RoutePeerTemplateCreate.With(j.source.ID)
	if mayCopy {
		route = route.Query(url.Values{"min-layer": {strconv.Itoa(largeLayer)}})
	}
	made, err := j.requestTemplate(ctx, route)
	j.begin.Digest = made.Digest
	if err == nil && !bootsLike(made, j.baseTemplate(j.source)) {
		err = errors.New("a template would boot with another init")
	}
	if err == nil {
		return nil
	}
	j.dropTemplate(ctx)
	why := api.OneLine(err.Error())
	if !mayCopy {
		return api.Errorf(api.CodeRefused, "restore a backup of it into that project",
			"a clone of %s in another project needs a template of its files: %s", j.source.Ref(), why)
	}
	j.copied = ", with a copy of its layer (" + why + ")"
	return nil
}

// bootsLike reports whether a new template starts the same init as an old one, which may be nil.
func bootsLike(made api.Template, old *cluster.Template) bool {
	return old != nil && made.Systemd == old.Systemd && slices.Equal(made.Init, old.Init)
}

func (j *job) requestTemplate(ctx context.Context, route api.Route) (made api.Template, err error) {
	name := cluster.ProjectName(j.begin.Clone.Project) + "/" + j.templateName()
	request := api.TemplateCreateRequest{Name: name, Snapshot: j.begin.Snapshot, Nameless: true}
	for {
		source := j.Store.State().Container(j.source.ID)
		if err := containers.CheckSame(j.source, source); err != nil {
			return made, err
		}
		err = j.Peers.Call(ctx, source.Host, route, request, &made)
		busy := err != nil && api.CodeOf(err) == api.CodeConflict // a project makes one template at a time
		if !busy || wait.Sleep(ctx, time.Second) != nil {
			return made, err
		}
	}
}

func (j *job) templateName() string {
	const suffix = 7
	name := j.source.Name[:min(len(j.source.Name), cluster.MaxName-suffix)]
	return strings.TrimRight(name, "-") + "-" + store.NewID()[:suffix-1]
}

// dropTemplate deletes the nameless template, if there is one.
func (j *job) dropTemplate(ctx context.Context) {
	if j.begin.Digest != "" {
		_, _ = j.Store.Commit(ctx, state.DropNameless{Digest: j.begin.Digest}) // otherwise package expiry does that
		j.begin.Digest = ""
	}
}
