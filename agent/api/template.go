package api

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// Template describes a root file system that containers are created from.
type Template struct {
	Name     string    `json:"name"`
	Project  string    `json:"project"`
	Digest   string    `json:"digest"` // sha256:HEX of the uncompressed archive
	Size     int64     `json:"size"`   // bytes of the uncompressed archive
	Init     []string  `json:"init"`   // command that runs as PID 1
	Systemd  bool      `json:"systemd"`
	Prepared []string  `json:"prepared,omitempty"` // changes made to allow live migration, one sentence each
	Hosts    []string  `json:"hosts"`              // hosts that have a copy
	Created  time.Time `json:"created"`

	CloudInit bool `json:"cloud_init,omitempty"` // it runs cloud-init at boot, so its containers accept user data

	Image cluster.Application `json:"image,omitzero"` // from the configuration of an OCI image

	Notes []string `json:"notes,omitempty"` // only in the response to a creation: what it has and lacks
}

// TemplateCreateRequest makes a template of the files of a container.
type TemplateCreateRequest struct {
	Name     string `json:"name"`               // replaces a template of that name
	Snapshot string `json:"snapshot,omitempty"` // empty: the current state
	// Nameless makes a template that only the clones of the container can use.
	Nameless bool `json:"nameless,omitempty"`
}

// NewTemplate converts a stored template.
func NewTemplate(t *cluster.Template) Template {
	return Template{
		Name: t.Name, Project: cluster.ProjectName(t.Project), Digest: t.Digest, Size: t.Size, Init: t.Init,
		Systemd: t.Systemd, Prepared: t.Prepared,
		Hosts: t.Hosts, Created: t.Created, CloudInit: t.CloudInit, Image: t.Image,
	}
}

// Recipe describes a template that a host can build.
type Recipe struct {
	Name     string `json:"name"`
	Default  bool   `json:"default,omitempty"`  // the command line builds it on a cluster without templates
	Progress string `json:"progress,omitempty"` // the latest message of a build that is running on the host
}

// NewRecipe describes the recipe with a name.
func NewRecipe(name string) Recipe {
	return Recipe{Name: name, Default: name == setting.DefaultTemplate}
}

// FilesReply describes an upload of files into a container.
type FilesReply struct {
	Notes []string `json:"notes,omitempty"` // the device files and attributes that were dropped, one sentence each
}

// ProbeCommand is the command of vzcluster that the test containers of 'vzcluster doctor --live' run.
const ProbeCommand = "doctor-probe"

// IsProbe reports whether t is the temporary template of those containers, which must not become anyone's default.
func (t Template) IsProbe() bool { return slices.Contains(t.Image.Entrypoint, ProbeCommand) }

// RootReply describes the files that an imported container has received.
type RootReply struct {
	Prepared []string `json:"prepared"` // changes made to them, one sentence each
}
