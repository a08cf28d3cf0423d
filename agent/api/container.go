package api

import (
	"cmp"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// Container describes a container.
type Container struct {
	ID      int    `json:"id"` // the CTID, 101 or higher
	Project string `json:"project"`
	cluster.Status
	cluster.Spec // viewers do not get the values of env

	Scripts cluster.Scripts `json:"scripts,omitempty"`
	// sha256:HEX of its user data; "hidden" for viewers; empty: it has none
	UserDataDigest string     `json:"user_data_digest,omitempty"`
	Snapshots      []Snapshot `json:"snapshots,omitempty"` // oldest first
	HA             HA         `json:"ha,omitzero"`         // zero unless the container is highly available

	// PublishedAt is the address to connect to for its published ports: the floating address of its network, or else
	// that of its host. The other hosts forward the ports too.
	PublishedAt string `json:"published_at,omitempty"`

	// it is in the trash because a restored container has taken its name
	Replaced bool `json:"replaced,omitempty"`

	// its template has a newer version, which a reinstall installs
	TemplateOutdated bool `json:"template_outdated,omitempty"`

	// network_fault is a fault of its host, so a restart of the container does not help
	NetworkFaultOfHost bool `json:"network_fault_of_host,omitempty"`

	// CountedDemand is its measured demand within its limits and its guarantee. It reserves that while the cluster
	// reserves by demand. It is absent until the container has been measured for long enough.
	CountedDemand cluster.Demand `json:"counted_demand,omitzero"`

	LastMove *cluster.MoveResult `json:"last_move,omitempty"`
	// messages for the user about this request, one sentence each
	Notes    []string          `json:"notes,omitempty"`
	Progress *cluster.Progress `json:"progress,omitempty"` // of the running migration, if any
	Awake    string            `json:"awake,omitempty"`    // why it does not sleep although it has sleep_after
	Dropped  []Drop            `json:"dropped,omitempty"`  // with ?dropped=1, if it runs and its host answers
	// the sandbox options that are turned off, by unit of systemd; present under the same conditions as dropped
	RelaxedUnits map[string][]string `json:"relaxed_units,omitempty"`
}

// NewContainer converts a stored container.
func NewContainer(c *cluster.Container) Container {
	out := Container{
		ID: c.ID, Project: cluster.ProjectName(c.Project), Spec: c.Spec, Status: c.Status, Scripts: c.Scripts,
		UserDataDigest: cluster.UserDataDigest(c.UserData), Snapshots: newSnapshots(c.Snapshots), Replaced: c.Replaced,
	}
	out.Network = networkName(c.Network)
	out.NICs = newNICs(c.NICs)
	if c.HighlyAvailable() {
		out.HA = HA{HA: c.HA, RPOMS: int64(c.RPOMS), MaxLagMS: int64(c.MaxLagMS)}
	}
	return out
}

// HiddenDigest replaces the UserDataDigest for a user who may not read the files of the container.
const HiddenDigest = "hidden"

// Waiting reports whether the container has no host yet because it is waiting for capacity.
func (c *Container) Waiting() bool { return c.Host == "" }

// Ref returns the name and CTID for use in messages, such as "web (101)".
func (c *Container) Ref() string {
	return (&cluster.Container{ID: c.ID, Spec: cluster.Spec{Name: c.Name}}).Ref()
}

// Immovable returns the first known blocker of a live migration, or "" if there is none.
func (c *Container) Immovable() string {
	return (&cluster.Container{Status: c.Status}).Immovable()
}

// Need returns the resources that the container reserves on its host.
func (c *Container) Need() cluster.Resources {
	return (&cluster.Container{Spec: c.Spec, Status: c.Status}).Need()
}

// Snapshot returns the named snapshot, or nil.
func (c *Container) Snapshot(name string) *Snapshot {
	if i := slices.IndexFunc(c.Snapshots, func(s Snapshot) bool { return s.Name == name }); i >= 0 {
		return &c.Snapshots[i]
	}
	return nil
}

// ContainerSummary holds the fields that a container list shows. A thousand full containers are slow to encode and
// decode.
type ContainerSummary struct {
	ID        int                     `json:"id"`
	Name      string                  `json:"name"`
	Project   string                  `json:"project"`
	Host      string                  `json:"host,omitempty"`
	State     cluster.ContainerState  `json:"state"`
	Addresses []string                `json:"addresses,omitempty"`
	RAM       int64                   `json:"ram,omitempty"` // bytes
	MilliCPU  cluster.Millicores      `json:"cpus,omitempty"`
	Template  string                  `json:"template,omitempty"`
	Ports     []cluster.PublishedPort `json:"publish,omitempty"`
	Progress  *cluster.Progress       `json:"progress,omitempty"`

	NetworkFault     string `json:"network_fault,omitempty"`     // as in Container, or why DHCP has failed
	TemplateOutdated bool   `json:"template_outdated,omitempty"` // as in Container
	PublishedAt      string `json:"published_at,omitempty"`      // as in Container
}

// Summary returns the fields that a container list shows.
func (c Container) Summary() ContainerSummary {
	return ContainerSummary{
		c.ID, c.Name, c.Project, c.Host, c.State, c.Addresses, c.Limits.RAM, c.Limits.MilliCPU, c.Template,
		c.Ports, c.Progress, cmp.Or(c.NetworkFault, c.DHCPFault()), c.TemplateOutdated, c.PublishedAt,
	}
}

// Container returns a container that has only the fields of the summary.
func (c ContainerSummary) Container() Container {
	return Container{
		ID: c.ID, Spec: cluster.Spec{
			Name: c.Name, Addresses: c.Addresses, Template: c.Template,
			Limits: cluster.Limits{RAM: c.RAM, MilliCPU: c.MilliCPU}, Ports: c.Ports,
		}, Project: c.Project, Status: cluster.Status{
			Host: c.Host, State: c.State,
			NetworkFault: c.NetworkFault,
		}, Progress: c.Progress, TemplateOutdated: c.TemplateOutdated, PublishedAt: c.PublishedAt,
	}
}

// CreateRequest creates a container. Limits that are entirely zero stand for those of setting.Defaults. Otherwise a
// zero limit means no limit, so start from the defaults to change only some.
type CreateRequest struct {
	// Spec has requests in place of addresses: "none", or any of "auto" (default), "auto4", "auto6" and pool addresses.
	// An empty name stands for ct<ID>. A mount that is not on shared storage requires Host.
	cluster.Spec `json:"-"`
	// Chosen holds the keys of the limits that were chosen although they have the value of setting.Defaults. Other
	// limits with that value are omitted, and get the defaults of the project.
	Chosen []string `json:"-"`

	ID      int    `json:"id,omitempty"`      // 0: the next free one
	Project string `json:"project,omitempty"` // empty: the selected project
	Host    string `json:"host,omitempty"`    // empty: the scheduler chooses
	// text or base64 (also of gzip) for cloud-init, which the template must have; no response includes it
	UserData   string `json:"user_data,omitempty"`
	RootAccess        // is in place before the first boot
	Start      bool   `json:"-"`
	// WaitForCapacity queues the container if it fits on no host. Otherwise the request fails.
	WaitForCapacity bool `json:"wait_for_capacity,omitempty"`
	// only in a CreateManyRequest: number of containers, named NAME-1 and so on; 0: one
	Count int `json:"count,omitempty"`
}

// ActionRequest holds the options of start, stop, restart, suspend, resume and destroy.
type ActionRequest struct {
	Wait Duration `json:"timeout,omitempty"` // how long to wait for the result; 0: 60 s
	// stop, destroy: kill immediately; stop: discard suspended memory; suspend: kill exec sessions
	Force bool     `json:"force"`
	Now   bool     `json:"now,omitempty"`   // destroy: bypass the trash
	Grace Duration `json:"grace,omitempty"` // stop, restart: time to exit before the container is killed; 0: 30 s
	Keep  bool     `json:"keep,omitempty"`  // stop: a container with rm does not go to the trash
	// destroy: when the container is deleted, also delete the volumes that a clone or a restore has made for it
	Volumes bool `json:"volumes,omitzero"`
	// destroy: fail unless the container is in the trash
	IfTrashed bool `json:"if_trashed,omitzero"`
}

// RestoreRequest restores a container from the trash.
type RestoreRequest struct {
	Name string `json:"name,omitempty"` // empty: keep the old name
}

// IP returns the requested addresses of eth0, separated by commas.
func (r *CreateRequest) IP() string { return strings.Join(r.Addresses, ",") }
