package api

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// HeaderProject is the response header that names the selected project. It tells a project's user which one that is.
const HeaderProject = "X-Vz-Project"

// Amounts holds one amount of each resource that has a quota.
type Amounts struct {
	Containers int64              `json:"containers"` // outside the trash
	MilliCPU   cluster.Millicores `json:"cpus"`
	RAM        int64              `json:"ram"` // bytes, including swap
	// bytes of private layers, snapshots, volumes and templates, including the trash
	Disk      int64 `json:"disk"`
	Addresses int64 `json:"addresses"` // including the trash
}

func newAmounts(q cluster.Quota) Amounts {
	return Amounts{q.Containers, cluster.Millicores(q.MilliCPU), q.RAM, q.Disk, q.Addresses}
}

// Project describes a project.
type Project struct {
	Name    string            `json:"name"`
	Amounts                   // the quotas; 0 for none
	Ports   cluster.HostPorts `json:"ports,omitempty"` // of the hosts, which the project's users may publish
	// bytes of backups in each target; 0: three times the disk quota
	Backups int64        `json:"backups,omitempty"`
	Nesting bool         `json:"nesting,omitempty"` // the project's users may enable the feature nesting
	Usage   ProjectUsage `json:"usage"`
	Created time.Time    `json:"created,omitzero"`

	// Firewall holds the rules that apply to every container besides its own, such as "deny out tcp/25".
	Firewall []string `json:"firewall,omitempty"`
	// Defaults holds limits for a new container that omits them, by key and in the text form, such as "ram": "1G".
	Defaults map[string]string `json:"defaults,omitempty"`
	Maxima   map[string]string `json:"maxima,omitempty"` // like defaults
	Networks []NetworkGrant    `json:"networks"`         // sorted by name; the project can also use its own networks

	Storage        string   `json:"storage,omitempty"`         // the default storage pool
	AllowedStorage []string `json:"allowed_storage,omitempty"` // the storage pools for new disks; omitted: all
	// StorageQuotas holds the quotas in storage pools, by name and in the text form, such as "fast": "100G".
	StorageQuotas map[string]string `json:"storage_quotas,omitempty"`
	StorageUsage  map[string]int64  `json:"storage_usage,omitempty"` // the bytes that count against those quotas

	Suspension *cluster.Suspension `json:"suspension,omitempty"` // omitted: it is not suspended
	// Notes name the containers that exceed a maximum, or that did not start after a resume. A list has none.
	Notes []string `json:"notes,omitempty"`
}

// NetworkGrant lets a project attach containers to a network.
type NetworkGrant struct {
	Network   string `json:"network"`   // qualified, unless it belongs to the default project
	Addresses int64  `json:"addresses"` // the quota; 0 for none
	Used      int64  `json:"used"`      // including the trash
}

// SuspendRequest suspends a project.
type SuspendRequest struct {
	Reason string `json:"reason,omitempty"` // shown to the project's users
}

// ChangeProjectRequest moves a stopped container, with its snapshots and volumes, to another project.
type ChangeProjectRequest struct {
	Project string `json:"project"`
	Network string `json:"network,omitempty"` // of eth0, which then gets new addresses; empty: its current one
}

// ProjectUsage is what counts against the quotas of a project.
type ProjectUsage struct {
	Amounts
	// containers that are not included in cpus, because they have no limit
	NoCPULimit  int64 `json:"no_cpu_limit,omitempty"`
	NoDiskLimit int64 `json:"no_disk_limit,omitempty"` // containers and volumes that are not included in disk
}

// NewProject converts a stored project and its usage. addressesIn counts its addresses in a network.
func NewProject(p *cluster.Project, u cluster.Usage, addressesIn func(project, network string) int64) Project {
	v := Project{
		Name: p.Name, Amounts: newAmounts(p.Quota), Ports: p.Ports, Backups: p.Backups, Nesting: p.Nesting,
		Usage: ProjectUsage{newAmounts(u.Quota), u.NoCPULimit, u.NoDiskLimit}, Created: p.Created,
		Firewall: setting.FormatFirewall(p.Firewall), Defaults: setting.FormatLimits(p.Defaults),
		Maxima: setting.FormatLimits(p.Maxima), Networks: []NetworkGrant{}, Suspension: p.Suspension,
		Storage: p.Storage, AllowedStorage: p.AllowedStorage,
	}
	grants := p.Grants()
	for _, network := range slices.Sorted(maps.Keys(grants)) {
		v.Networks = append(v.Networks, NetworkGrant{network, grants[network], addressesIn(p.Name, network)})
	}
	return v
}

// ProjectRequest creates a project.
type ProjectRequest struct {
	Name string `json:"name"`
	QuotaRequest
}

// QuotaRequest changes the quotas and rules of a project. An omitted field keeps its value, and 0 removes a quota.
type QuotaRequest struct {
	Containers *int64              `json:"containers,omitempty"`
	MilliCPU   *cluster.Millicores `json:"cpus,omitempty"`
	RAM        *int64              `json:"ram,omitempty"`
	Disk       *int64              `json:"disk,omitempty"`
	Addresses  *int64              `json:"addresses,omitempty"`
	// instead of ram: bytes to add to the current quota, or to subtract if negative
	RAMDelta  int64 `json:"ram_delta,omitempty"`
	DiskDelta int64 `json:"disk_delta,omitempty"` // like ram_delta
	// Ports are the ports of the hosts that the project's users may publish, such as "20000-20099"; empty for none.
	Ports *cluster.HostPorts `json:"ports,omitempty"`
	// Backups limits the bytes of backups that the project's users make in each target; 0 for three times the disk
	// quota.
	Backups *int64 `json:"backups,omitempty"`
	// Nesting lets the project's users enable the feature nesting. Containers that have it keep it after false.
	Nesting *bool `json:"nesting,omitempty"`

	// Firewall replaces the rules of the project's firewall, such as "deny out tcp/25". An empty list removes them.
	Firewall []string `json:"firewall,omitzero"`
	// Defaults sets defaults by key and in the text form, such as "ram": "1G". An empty text removes one.
	Defaults map[string]string `json:"defaults,omitempty"`
	Maxima   map[string]string `json:"maxima,omitempty"` // like defaults
	// GrantNetworks grants networks by name, each with a quota of addresses or 0. Other grants stay.
	GrantNetworks  map[string]int64 `json:"grant_networks,omitempty"`
	RevokeNetworks []string         `json:"revoke_networks,omitempty"` // containers that are in them stay there

	// Storage is the default storage pool. Without one, it is local, or else the first allowed one.
	Storage *string `json:"storage,omitzero"`
	// AllowedStorage replaces the storage pools in which new disks may be. An empty list allows all.
	AllowedStorage []string `json:"allowed_storage,omitzero"`
	// StorageQuotas sets quotas by storage pool and in the text form, such as "fast": "100G". An empty text removes
	// one.
	StorageQuotas map[string]string `json:"storage_quotas,omitempty"`
}

// Change converts r to its stored form.
func (r QuotaRequest) Change() cluster.QuotaChange {
	return cluster.QuotaChange{
		Containers: r.Containers, MilliCPU: (*int64)(r.MilliCPU), RAM: (*int64)(r.RAM), Disk: (*int64)(r.Disk),
		Addresses: r.Addresses,
	}
}

// NewQuotaRequest is the inverse of QuotaRequest.Change.
func NewQuotaRequest(c cluster.QuotaChange) QuotaRequest {
	return QuotaRequest{
		Containers: c.Containers, MilliCPU: (*cluster.Millicores)(c.MilliCPU), RAM: c.RAM, Disk: c.Disk,
		Addresses: c.Addresses,
	}
}

// WithSizes returns the request with its deltas turned into values. It fails as AddToLimit does.
func (r QuotaRequest) WithSizes(old cluster.Quota) (QuotaRequest, error) {
	err := cmp.Or(setting.AddToLimit("the ram quota", &r.RAM, old.RAM, r.RAMDelta),
		setting.AddToLimit("the disk quota", &r.Disk, old.Disk, r.DiskDelta))
	r.RAMDelta = 0
	r.DiskDelta = 0
	return r, err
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
