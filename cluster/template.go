package cluster

import "time"

// TemplateAdvice says how to get a template. It lists the recipes of package template, which this one cannot import.
const TemplateAdvice = "see 'vzcluster template ls', add one with 'vzcluster template import NAME " +
	"FILE|docker://IMAGE', or build one of these with 'vzcluster template build NAME': debian-12, debian-12-cloud, " +
	"debian-13, debian-13-cloud, ubuntu-22.04, ubuntu-22.04-cloud, ubuntu-24.04, ubuntu-24.04-cloud, busybox"

// ErrNoTemplate returns the error for a template that a new container needs and the cluster lacks.
func ErrNoTemplate(name string) error {
	return Refuse(ErrNotFound, "template %q not found; %s", name, TemplateAdvice)
}

// Template is a root file system for containers, identified by the digest of its archive.
type Template struct {
	Name     string    `json:"name"`
	Project  string    `json:"project,omitempty"` // empty: the default project
	Digest   string    `json:"digest"`            // sha256:hex of the uncompressed archive
	Size     int64     `json:"size"`              // bytes of the uncompressed archive
	Init     []string  `json:"init"`              // command of PID 1
	Systemd  bool      `json:"systemd"`
	Prepared []string  `json:"prepared,omitempty"` // changes made to allow live migration, one sentence each
	Hosts    []string  `json:"hosts"`              // hosts that have a copy
	Created  time.Time `json:"created"`

	// Nameless marks the template of some clones. Its name finds nothing, and it ends with its last container.
	Nameless bool `json:"nameless,omitempty" since:"3"`

	Unpacked  int64 `json:"unpacked,omitempty"`   // bytes of its disk image on a host
	CloudInit bool  `json:"cloud_init,omitempty"` // it runs cloud-init at boot

	// Bundle is the digest of the finished image that the importing host has built. If it is empty, or if no host has
	// that image, a host builds its own from the archive.
	Bundle string `json:"bundle,omitempty"`

	Image Application `json:"image,omitzero"` // from the configuration of an OCI image
}
