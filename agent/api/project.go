package api

import (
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
