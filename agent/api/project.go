package api

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Projects.
const (
	RouteProjects      Route = "GET /v1/projects"
	RouteProjectCreate Route = "POST /v1/projects"
	RouteProject       Route = "GET /v1/projects/{name}"
	RouteProjectSet    Route = "PATCH /v1/projects/{name}"
	RouteProjectDelete Route = "DELETE /v1/projects/{name}"
)

// HeaderProject is the response header that names the selected project. It tells a project's user which one that is.
const HeaderProject = "X-Vz-Project"

// Project describes a project.
type Project struct {
	Name    string        `json:"name"`
	Quota   cluster.Quota `json:"quota"` // 0: no quota
	Usage   cluster.Usage `json:"usage"`
	Created time.Time     `json:"created,omitzero"`
}

// ProjectRequest creates a project.
type ProjectRequest struct {
	Name  string              `json:"name"`
	Quota cluster.QuotaChange `json:"quota,omitzero"`
}

// ProjectSetRequest changes the quotas of a project.
type ProjectSetRequest struct {
	Quota cluster.QuotaChange `json:"quota"`
}

// Key returns the name that identifies the container in the whole cluster, such as "acme/web".
func (c *Container) Key() string { return cluster.Qualify(c.Project, c.Name) }

// networkName returns the name of a container's network without its project.
func networkName(key string) string {
	_, name := cluster.SplitName(key, "")
	return name
}

func newNICs(stored []cluster.NIC) []cluster.NIC {
	nics := slices.Clone(stored)
	for i := range nics {
		nics[i].Network = networkName(nics[i].Network)
	}
	return nics
}

// Key returns the name of the former container or volume, with its project unless that is the default one.
func (o *Orphan) Key() string {
	switch r := o.Record; {
	case r.Settings != nil:
		return cluster.Qualify(r.Settings.Project, o.Name)
	case len(r.Volumes) > 0:
		return cluster.Qualify(r.Volumes[0].Project, o.Name)
	}
	return o.Name
}
