package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Container describes a container.
type Container struct {
	ID         int                     `json:"id"` // the CTID, 101 or higher
	Name       string                  `json:"name"`
	Host       string                  `json:"host"`       // the owner; empty while the container waits for capacity
	Generation uint64                  `json:"generation"` // increases by one with every committed migration
	Desired    cluster.Desired         `json:"desired"`
	Epoch      uint64                  `json:"epoch"` // increases with every start, stop and restart that a user requests
	State      cluster.ContainerState  `json:"state"`
	Detail     string                  `json:"detail,omitempty"` // why the container failed or was restarted
	Template   string                  `json:"template"`
	Digest     string                  `json:"digest"` // of the template
	Limits     cluster.Limits          `json:"limits"`
	Rules      cluster.Rules           `json:"rules,omitzero"`
	Mounts     []cluster.Mount         `json:"mounts,omitempty"`
	Features   cluster.Features        `json:"features,omitempty"`
	Scripts    cluster.Scripts         `json:"scripts,omitempty"`
	Hostname   string                  `json:"hostname"`
	Addresses  []string                `json:"addresses"` // of eth0, in CIDR notation
	MAC        string                  `json:"mac"`
	Network    string                  `json:"network,omitempty"`  // of eth0; empty for the default network
	NICs       []cluster.NIC           `json:"nics,omitempty"`     // interfaces other than eth0
	Firewall   *cluster.Firewall       `json:"firewall,omitempty"` // nil allows all traffic
	Ports      []cluster.PublishedPort `json:"ports,omitempty"`    // published on every host

	NameServers   []string `json:"name_servers,omitempty"`   // empty for the cluster's
	SearchDomains []string `json:"search_domains,omitempty"` // empty for the cluster's

	UIDBase   uint32             `json:"uid_base"` // first of the 65536 host UIDs and GIDs of its user namespace
	Labels    map[string]string  `json:"labels,omitempty"`
	Operation string             `json:"operation,omitempty"` // ID of the operation that has locked the container
	Created   time.Time          `json:"created"`
	Restarted int                `json:"restarted,omitempty"` // number of restarts from disk after a fault
	Lost      string             `json:"lost,omitempty"`      // the migration that caused the last restart, until the start is reported
	Placement string             `json:"placement,omitempty"` // why the scheduler chose the first host
	History   []cluster.Event    `json:"history,omitempty"`   // later decisions, oldest first
	Verdict   *cluster.Verdict   `json:"verdict,omitempty"`   // last preflight result; nil if not running or not yet checked
	GraceMS   int64              `json:"grace_ms,omitempty"`  // time to exit before it is killed; 0 for the default
	OnBoot    cluster.OnBoot     `json:"onboot,omitempty"`
	BootOrder int                `json:"boot_order,omitempty"` // higher values start earlier
	Disabled  bool               `json:"disabled,omitempty"`   // the container is stopped and cannot be started
	Text      string             `json:"text,omitempty"`       // the user's description
	Snapshots []cluster.Snapshot `json:"snapshots,omitempty"`  // oldest first
	Replica   cluster.Replica    `json:"replica,omitzero"`     // zero unless the container is a replica
	Trashed   time.Time          `json:"trashed,omitzero"`     // when it was destroyed; zero if it is not in the trash
	Traffic   cluster.Traffic    `json:"traffic,omitzero"`     // on its previous hosts

	HasLayer    bool   `json:"has_layer,omitempty"`    // the private layer was created
	AdoptedFrom string `json:"adopted_from,omitempty"` // ID of the orphan that it was created from
	TrashedTick int64  `json:"trashed_tick,omitempty"` // the trash clock when it was destroyed

	LastMove *cluster.MoveResult `json:"last_move,omitempty"`
	Notes    []string            `json:"notes,omitempty"`    // messages for the user about this request, one sentence each
	Progress *cluster.Progress   `json:"progress,omitempty"` // of the running migration, if any
}

// NewContainer converts a stored container.
func NewContainer(c *cluster.Container) Container {
	return Container{
		ID: c.ID, Name: c.Name, Host: c.Host, Generation: c.Generation, Desired: c.Desired, Epoch: c.Epoch,
		State: c.State, Detail: c.Detail, Template: c.Template, Digest: c.Digest, Limits: c.Limits, Rules: c.Rules,
		Mounts: c.Mounts, Features: c.Features, Scripts: c.Scripts, Hostname: c.Hostname, Addresses: c.Addresses,
		MAC: c.MAC, Network: c.Network, NICs: c.NICs, Firewall: c.Firewall, Ports: c.Ports, NameServers: c.NameServers,
		SearchDomains: c.SearchDomains, UIDBase: c.UIDBase, Labels: c.Labels, Operation: c.Operation,
		Created: c.Created, Restarted: c.Restarted, Lost: c.Lost, Placement: c.Placement, History: c.History,
		Verdict: c.Verdict, GraceMS: c.GraceMS, OnBoot: c.OnBoot, BootOrder: c.BootOrder, Disabled: c.Disabled,
		Text: c.Text, Snapshots: c.Snapshots, Replica: c.Replica, Trashed: c.Trashed, Traffic: c.Traffic,
		HasLayer: c.HasLayer, AdoptedFrom: c.AdoptedFrom, TrashedTick: c.TrashedTick,
	}
}

// Waits reports whether the container has no host yet because it is waiting for capacity.
func (c *Container) Waits() bool { return c.Host == "" }

// InTrash reports whether the container was destroyed and can still be restored.
func (c *Container) InTrash() bool { return !c.Trashed.IsZero() }

// Ref returns the name and CTID for use in messages, such as "web (101)".
func (c *Container) Ref() string { return (&cluster.Container{ID: c.ID, Name: c.Name}).Ref() }

// Immovable returns the first known blocker of a live migration, or "" if there is none.
func (c *Container) Immovable() string {
	return (&cluster.Container{State: c.State, Verdict: c.Verdict}).Immovable()
}

// Need returns the resources that the container reserves on its host.
func (c *Container) Need() cluster.Resources {
	return (&cluster.Container{Limits: c.Limits, Rules: c.Rules, Mounts: c.Mounts, Trashed: c.Trashed}).Need()
}

// Snapshot returns the named snapshot, or nil.
func (c *Container) Snapshot(name string) *cluster.Snapshot {
	return (&cluster.Container{Snapshots: c.Snapshots}).Snapshot(name)
}
