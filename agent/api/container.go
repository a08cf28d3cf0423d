package api

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Container describes a container.
type Container struct {
	ID         int                     `json:"id"` // the CTID, 101 or higher
	Name       string                  `json:"name"`
	Project    string                  `json:"project"`
	Host       string                  `json:"host"`       // the owner; empty while the container waits for capacity
	Generation uint64                  `json:"generation"` // increases by one with every committed migration
	Desired    cluster.Desired         `json:"desired"`
	Epoch      uint64                  `json:"epoch"` // increases with every start, stop and restart that a user requests
	State      cluster.ContainerState  `json:"state"`
	Detail     string                  `json:"detail,omitempty"` // why the container failed or was restarted
	Template   string                  `json:"template"`
	Digest     string                  `json:"digest"` // of the template
	Limits     cluster.Limits          `json:"-"`
	Rules      cluster.Rules           `json:"-"`
	Mounts     []cluster.Mount         `json:"-"`
	Features   cluster.Features        `json:"feature,omitempty"`
	Scripts    cluster.Scripts         `json:"scripts,omitempty"`
	Hostname   string                  `json:"hostname"`
	Addresses  []string                `json:"addresses"` // of eth0, in CIDR notation
	MAC        string                  `json:"mac"`
	Network    string                  `json:"network,omitempty"`  // of eth0; empty for the default network
	NICs       []cluster.NIC           `json:"nic,omitempty"`      // interfaces other than eth0
	Firewall   *cluster.Firewall       `json:"firewall,omitempty"` // nil allows all traffic
	Ports      []cluster.PublishedPort `json:"publish,omitempty"`  // published on every host

	NameServers   []string `json:"nameserver,omitempty"`   // empty for the cluster's
	SearchDomains []string `json:"searchdomain,omitempty"` // empty for the cluster's

	NetworkFault   string `json:"network_fault,omitempty"`    // addresses and routes that the running container has removed
	UserDataDigest string `json:"user_data_digest,omitempty"` // sha256:HEX of its user data; "hidden" for viewers; empty: it has none

	cluster.Application // overrides the template's image; viewers do not get the values of env

	UIDBase   uint32                   `json:"uid_base"` // first of the 65536 host UIDs and GIDs of its user namespace
	Labels    map[string]string        `json:"labels,omitempty"`
	Operation string                   `json:"operation,omitempty"` // ID of the operation that has locked the container
	Created   time.Time                `json:"created"`
	Restarted int                      `json:"restarted,omitempty"` // number of restarts from disk after a fault
	Lost      string                   `json:"lost,omitempty"`      // the migration that caused the last restart, until the start is reported
	Placement string                   `json:"placement,omitempty"` // why the scheduler chose the first host
	History   []cluster.Event          `json:"history,omitempty"`   // later decisions, oldest first
	Preflight *cluster.PreflightResult `json:"preflight,omitempty"` // last preflight result; nil if not running or not yet checked
	GraceMS   int64                    `json:"grace_ms,omitempty"`  // time to exit before it is killed; 0 for the default
	OnBoot    cluster.OnBoot           `json:"onboot,omitempty"`
	Restart   cluster.RestartPolicy    `json:"restart,omitempty"`     // empty: on-failure
	BootOrder int                      `json:"bootorder,omitempty"`   // higher values start earlier
	Disabled  bool                     `json:"disabled,omitempty"`    // the container is stopped and cannot be started
	Text      string                   `json:"description,omitempty"` // the user's description
	Snapshots []Snapshot               `json:"snapshots,omitempty"`   // oldest first
	HA        HA                       `json:"ha,omitzero"`           // zero unless the container is highly available
	Trashed   time.Time                `json:"trashed,omitzero"`      // when it was destroyed; zero if it is not in the trash
	Traffic   cluster.Traffic          `json:"traffic,omitzero"`      // on its previous hosts
	Backup    cluster.BackupStatus     `json:"backup,omitzero"`       // results of its last backups

	HasLayer    bool   `json:"has_layer,omitempty"`    // the private layer was created
	AdoptedFrom string `json:"adopted_from,omitempty"` // ID of the orphan that it was created from
	TrashedTick int64  `json:"trashed_tick,omitempty"` // the trash clock when it was destroyed

	TemplateOutdated bool `json:"template_outdated,omitempty"` // its template has a newer version, which a reinstall installs

	LastMove *cluster.MoveResult `json:"last_move,omitempty"`
	Notes    []string            `json:"notes,omitempty"`    // messages for the user about this request, one sentence each
	Progress *cluster.Progress   `json:"progress,omitempty"` // of the running migration, if any
}

// NewContainer converts a stored container.
func NewContainer(c *cluster.Container) Container {
	return Container{
		ID: c.ID, Name: c.Name, Project: cluster.ProjectName(c.Project), Host: c.Host, Generation: c.Generation, Desired: c.Desired, Epoch: c.Epoch,
		State: c.State, Detail: c.Detail, Template: c.Template, Digest: c.Digest, Limits: c.Limits, Rules: c.Rules,
		Mounts: c.Mounts, Features: c.Features, Scripts: c.Scripts, Hostname: c.Hostname, Addresses: c.Addresses,
		MAC: c.MAC, Network: networkName(c.Network), NICs: newNICs(c.NICs), Firewall: c.Firewall, Ports: c.Ports, NameServers: c.NameServers,
		SearchDomains: c.SearchDomains, UIDBase: c.UIDBase, Labels: c.Labels, Operation: c.Operation,
		Created: c.Created, Restarted: c.Restarted, Lost: c.Lost, Placement: c.Placement, History: c.History,
		Preflight: c.Preflight, GraceMS: c.GraceMS, OnBoot: c.OnBoot, Restart: c.Restart, BootOrder: c.BootOrder, Disabled: c.Disabled,
		Text: c.Text, Snapshots: newSnapshots(c.Snapshots), HA: newHA(c.HA), Trashed: c.Trashed, Traffic: c.Traffic, Backup: c.Backup,
		Application: c.Application, HasLayer: c.HasLayer, AdoptedFrom: c.AdoptedFrom, TrashedTick: c.TrashedTick,
		NetworkFault: c.NetworkFault, UserDataDigest: cluster.UserDataDigest(c.UserData),
	}
}

// HiddenDigest replaces the UserDataDigest for a user who may not read the files of the container.
const HiddenDigest = "hidden"

// Waiting reports whether the container has no host yet because it is waiting for capacity.
func (c *Container) Waiting() bool { return c.Host == "" }

// InTrash reports whether the container was destroyed and can still be restored.
func (c *Container) InTrash() bool { return !c.Trashed.IsZero() }

// Ref returns the name and CTID for use in messages, such as "web (101)".
func (c *Container) Ref() string { return (&cluster.Container{ID: c.ID, Name: c.Name}).Ref() }

// Immovable returns the first known blocker of a live migration, or "" if there is none.
func (c *Container) Immovable() string {
	return (&cluster.Container{State: c.State, Preflight: c.Preflight}).Immovable()
}

// Need returns the resources that the container reserves on its host.
func (c *Container) Need() cluster.Resources {
	return (&cluster.Container{Limits: c.Limits, Rules: c.Rules, Mounts: c.Mounts, Trashed: c.Trashed}).Need()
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
	MilliCPU  Cores                   `json:"cpus,omitempty"`
	Template  string                  `json:"template,omitempty"`
	Ports     []cluster.PublishedPort `json:"publish,omitempty"`
	Progress  *cluster.Progress       `json:"progress,omitempty"`

	NetworkFault     string `json:"network_fault,omitempty"`     // as in Container
	TemplateOutdated bool   `json:"template_outdated,omitempty"` // as in Container
}

// Summary returns the fields that a container list shows.
func (c Container) Summary() ContainerSummary {
	return ContainerSummary{
		c.ID, c.Name, c.Project, c.Host, c.State, c.Addresses, c.Limits.RAM, Cores(c.Limits.MilliCPU), c.Template,
		c.Ports, c.Progress, c.NetworkFault, c.TemplateOutdated,
	}
}

// Container returns a container that has only the fields of the summary.
func (c ContainerSummary) Container() Container {
	return Container{
		ID: c.ID, Name: c.Name, Project: c.Project, Host: c.Host, State: c.State, Addresses: c.Addresses, Template: c.Template,
		Limits: cluster.Limits{RAM: c.RAM, MilliCPU: int64(c.MilliCPU)}, Ports: c.Ports, Progress: c.Progress,
		NetworkFault: c.NetworkFault, TemplateOutdated: c.TemplateOutdated,
	}
}

// CreateRequest creates a container. Limits that are entirely zero stand for DefaultLimits. Otherwise a zero field means
// no limit, so start from DefaultLimits to change only some.
type CreateRequest struct {
	ID       int               `json:"id,omitempty"`      // 0: the next free one
	Name     string            `json:"name,omitempty"`    // empty: ct<ID>
	Project  string            `json:"project,omitempty"` // empty: the selected project
	Template string            `json:"template"`
	Limits   cluster.Limits    `json:"-"`
	Hostname string            `json:"hostname,omitempty"`
	IP       string            `json:"ip,omitempty"`      // "none", or a comma-separated list of "auto" (default), "auto4", "auto6" and pool addresses
	Network  string            `json:"network,omitempty"` // of eth0; empty: the default network
	Host     string            `json:"host,omitempty"`    // empty: the scheduler chooses
	Labels   map[string]string `json:"labels,omitempty"`
	Rules    cluster.Rules     `json:"-"`
	Mounts   []cluster.Mount   `json:"-"` // a mount that is not on shared storage requires Host

	Features cluster.Features `json:"feature,omitempty"`

	cluster.Application // overrides the template's image

	NameServers   []string `json:"nameserver,omitempty"`   // empty: the cluster's
	SearchDomains []string `json:"searchdomain,omitempty"` // empty: the cluster's

	NICs     []cluster.NIC           `json:"nic,omitempty"` // interfaces other than eth0, as in SetRequest.NICAdd
	Publish  []cluster.PublishedPort `json:"publish,omitempty"`
	Firewall *cluster.Firewall       `json:"firewall,omitempty"`

	UserData string `json:"user_data,omitempty"` // text for cloud-init, which the template must have; no response includes it

	OnBoot    cluster.OnBoot        `json:"onboot,omitempty"`
	Restart   cluster.RestartPolicy `json:"restart,omitempty"` // empty: on-failure
	BootOrder int                   `json:"bootorder,omitempty"`
	Text      string                `json:"description,omitempty"`

	HA       bool   `json:"ha,omitempty"` // keep a standby; the request fails unless a second host can take it
	RPOMS    *int64 `json:"-"`            // only with HA; nil: cluster.DefaultRPO
	MaxLagMS *int64 `json:"-"`            // only with HA; nil or 0: the default

	Disabled bool `json:"disabled,omitempty"` // the container cannot be started
	Start    bool `json:"-"`
	// WaitForCapacity queues the container if it fits on no host. Otherwise the request fails.
	WaitForCapacity bool `json:"wait_for_capacity,omitempty"`
	Count           int  `json:"count,omitempty"` // only in a CreateManyRequest: number of containers, named NAME-1 and so on; 0: one
}

// ActionRequest holds the options of start, stop, restart, suspend, resume and destroy.
type ActionRequest struct {
	Wait  Duration `json:"timeout,omitempty"` // how long to wait for the result; 0: 60 s
	Force bool     `json:"force"`             // stop, destroy: kill immediately; stop: discard suspended memory; suspend: kill exec sessions
	Now   bool     `json:"now,omitempty"`     // destroy: bypass the trash
	Grace Duration `json:"grace,omitempty"`   // stop, restart: time to exit before the container is killed; 0: 30 s
}

// RestoreRequest restores a container from the trash.
type RestoreRequest struct {
	Name string `json:"name,omitempty"` // empty: keep the old name
}
