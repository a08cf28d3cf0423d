package storage

import (
	"context"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// WithTemplate calls create, which sends r. If that fails because the cluster lacks a template that has a recipe or
// stands for a remote image, it builds or downloads the template on this machine, uploads it and calls create again.
func WithTemplate(
	ctx context.Context, e *command.Env, cl *client.Client, r api.CreateRequest, create func() error,
) error {
	err := create()
	if api.CodeOf(err) != api.CodeNotFound || !HasRecipe(r.Template) {
		return err
	}
	exists := func() bool {
		all, _ := cl.TemplatesFor(ctx, r.Name) // the next request reports an error
		return slices.ContainsFunc(all, func(t api.Template) bool { return t.Name == r.Template })
	}
	if exists() { // another command has just uploaded it, or something else is missing
		return create()
	}
	me, err := cl.WhoAmI(ctx)
	if err != nil {
		return err
	}
	least := cluster.RoleOperator
	if me.Project != "" {
		least = cluster.RoleAdmin
	}
	build := "'vzcluster template build " + r.Template + "'"
	remote := strings.HasPrefix(r.Template, flags.RemotePrefix)
	if remote {
		build = "'vzcluster template import " + r.Template + " images:NAME'"
	}
	if !me.Role.Includes(least) {
		return api.Errorf(api.CodeNotFound,
			"ask an administrator to run "+build+", or choose one from 'vzcluster template ls'",
			"template %q not found, and %s may not upload templates", r.Template, me.User)
	}
	if remote {
		if _, err := upload(ctx, e, cl,
			templateSource{
				name: r.Template, path: remotePrefix + strings.TrimPrefix(r.Template, flags.RemotePrefix),
			}); err != nil {
			return err
		}
		return create()
	}
	e.Progressf("the cluster has no template %s yet; building it, which can take a few minutes", r.Template)
	file, err := template.Build(ctx, r.Template, buildOptions(e))
	if err != nil && ctx.Err() == nil {
		return api.Errorf(api.CodeFailed, "run "+build+" as root on a host, or use 'vzcluster template import'",
			"%v", err)
	}
	if err == nil && !exists() { // a concurrent command may have been faster
		_, err = upload(ctx, e, cl, templateSource{name: r.Template, path: file})
	}
	if err != nil {
		return err
	}
	return create()
}

// HasRecipe reports whether WithTemplate can build or download a missing template.
func HasRecipe(name string) bool {
	return slices.Contains(template.Recipes(), name) || strings.HasPrefix(name, flags.RemotePrefix)
}
