// Command terraform-provider-vzcluster manages containers, volumes, networks and projects for Terraform and OpenTofu,
// which start it. It is a module of its own, so that the builds and tests of vzcluster do not compile its framework.
package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"os"

	"github.com/hashicorp/terraform-plugin-framework/datasource"
	"github.com/hashicorp/terraform-plugin-framework/provider"
	"github.com/hashicorp/terraform-plugin-framework/provider/schema"
	"github.com/hashicorp/terraform-plugin-framework/providerserver"
	"github.com/hashicorp/terraform-plugin-framework/resource"

	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/internal/contexts"
)

// version is set by the Makefile.
var version = "dev"

func main() {
	err := providerserver.Serve(context.Background(), func() provider.Provider { return clusterProvider{} },
		providerserver.ServeOpts{Address: "vzcluster.local/vzcluster/vzcluster"})
	if err != nil {
		log.Fatal(err)
	}
}

// kinds returns the types of resources.
func kinds() []kind { return []kind{containerKind(), volumeKind(), networkKind(), projectKind()} }

// clusterProvider implements provider.Provider.
type clusterProvider struct{}

func (clusterProvider) Metadata(_ context.Context, _ provider.MetadataRequest, resp *provider.MetadataResponse) {
	resp.TypeName = "vzcluster"
	resp.Version = version
}

func (clusterProvider) Schema(_ context.Context, _ provider.SchemaRequest, resp *provider.SchemaResponse) {
	text := func(help string, sensitive bool) schema.Attribute {
		return schema.StringAttribute{Optional: true, Description: help, Sensitive: sensitive}
	}
	resp.Schema.Attributes = map[string]schema.Attribute{
		"endpoint": text("https://HOST:PORT of any host, or unix:///PATH of an agent's socket", false),
		"token":    text("the API token for the endpoint", true),
		"ca":       text("the cluster's CA certificate for the token, as PEM or as the name of a file", false),
		"context":  text("the name of a context that 'vzcluster login' has stored, instead of an endpoint", false),
		"check_plan": schema.BoolAttribute{
			Optional: true, Description: "let the cluster check each creation during the plan (default: true)",
		},
	}
}

func (clusterProvider) Configure(_ context.Context, req provider.ConfigureRequest, resp *provider.ConfigureResponse) {
	if !req.Config.Raw.IsFullyKnown() { // the defaults could select another cluster
		resp.Diagnostics.AddError("Cannot choose a cluster",
			"the provider's configuration depends on a resource that does not exist yet; apply that resource first")
		return
	}
	config := split(req.Config.Raw).object()
	cl, err := connect(config, os.Getenv)
	if err != nil {
		resp.Diagnostics.AddError("Cannot choose a cluster", err.Error())
		return
	}
	checker := &planChecker{unplanned: map[string]object{}}
	checker.off.Store(config.text("check_plan") == "false")
	resp.ResourceData = session{cl, checker}
}

// connect chooses the cluster as the command line does. The configuration takes precedence over the environment.
func connect(config object, getenv func(string) string) (*client.Client, error) {
	name := config.text("context")
	endpoint := config.text("endpoint")
	switch {
	case name == "" && config.has("context"), endpoint == "" && config.has("endpoint"):
		return nil, errors.New("context and endpoint must not be empty") // the default may be another cluster
	case name != "" && endpoint+config.text("token")+config.text("ca") != "":
		return nil, errors.New("context cannot be combined with endpoint, token or ca")
	}
	endpoint = cmp.Or(endpoint, getenv("VZCLUSTER_HOST"))
	given := map[string]string{"VZCLUSTER_TOKEN": config.text("token"), "VZCLUSTER_CA": config.text("ca")}
	if config.text("token") != "" {
		given["VZCLUSTER_HOST"] = endpoint
	}
	store := contexts.Store{Getenv: func(key string) string { return cmp.Or(given[key], getenv(key)) }}
	return store.Choose(name, endpoint)
}

func (clusterProvider) Resources(context.Context) (all []func() resource.Resource) {
	for _, k := range kinds() {
		all = append(all, func() resource.Resource { return &clusterResource{kind: k} })
	}
	return all
}

func (clusterProvider) DataSources(context.Context) []func() datasource.DataSource { return nil }
