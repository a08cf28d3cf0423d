package cluster

import "time"

// Command is one change to the replicated State. All commands are declared in this file, and encoding.go defines their
// encoding in the log.
type Command interface {
	// apply modifies s, which is not yet shared. The caller discards s after an error.
	apply(s *State) (result any, err error)
}

// InitCluster stores the settings and the first host, and returns the *Host. It is idempotent for the same cluster ID,
// and fails with ErrConflict for another.
type InitCluster struct {
	Settings Settings `json:"settings"`
	Host     Host     `json:"host"`
}

// AddHost adds a host, consumes its token, and returns the *Host. It is idempotent for the same token and certificate
// serial. It fails with ErrConflict if the name or address is taken, and with ErrToken for a bad token.
type AddHost struct {
	Host    Host      `json:"host"`
	TokenID string    `json:"token_id"`
	At      time.Time `json:"at"`
}

// UpdateHost stores what a host reports about itself, and returns the *Host. Empty fields are unchanged; non-nil Labels
// replace the old ones. Capacity may drop below what is reserved; then nothing new fits.
type UpdateHost struct {
	Name      string            `json:"name"`
	Address   string            `json:"address"`
	Gossip    string            `json:"gossip"`
	Version   string            `json:"version"`
	Capacity  Resources         `json:"capacity"`
	Labels    map[string]string `json:"labels"`
	Boot      string            `json:"boot,omitempty"`      // the agent's ID for this boot of the machine
	Orphans   *int              `json:"orphans,omitempty"`   // number of orphans
	Addresses []string          `json:"addresses,omitempty"` // as in Host
	CPUClass  string            `json:"cpu_class,omitempty"`
}

// SetHostState cordons, activates, parks or wakes a host, and returns the *Host. Parking a host that has containers
// fails with ErrConflict.
type SetHostState struct {
	Name   string    `json:"name"`
	State  HostState `json:"state"`
	Detail string    `json:"detail,omitempty"` // reason, for display
	At     time.Time `json:"at,omitzero"`
	// Settled makes the command fail with ErrConflict during a migration from or to the host.
	Settled bool `json:"settled,omitempty"`
}

// SetVoter records whether a host is a raft voter, and returns the *Host.
type SetVoter struct {
	Name  string `json:"name"`
	Voter bool   `json:"voter"`
}

// RemoveHost removes a host. It fails with ErrConflict if the host has containers or a migration. Force overrides that,
// except for an uncommitted migration.
type RemoveHost struct {
	Name  string    `json:"name"`
	Force bool      `json:"force,omitempty"` // also remove its containers
	At    time.Time `json:"at,omitzero"`
	// Lost means that the containers may still be running. The volumes that they write to stay blocked until
	// ReleaseVolumes. The result lists those volumes as []*Volume.
	Lost bool `json:"lost,omitempty"`
}

// AddToken stores a join token and returns the *Token. It drops tokens that expired more than a day earlier.
type AddToken struct {
	Token Token `json:"token"`
}

// RevokeToken removes a token.
type RevokeToken struct {
	ID string `json:"id"`
}

// PutTemplate registers a template and returns the *Template. A new digest replaces the old one of that name; the old
// record stays available by digest while a container uses it.
type PutTemplate struct {
	Template Template `json:"template"`
}

// AddTemplateCopy records that a host has a template, and returns the *Template. It is idempotent.
type AddTemplateCopy struct {
	Digest string `json:"digest"`
	Host   string `json:"host"`
}

// RemoveTemplateCopy records that a host is about to delete its copy of a template. It is idempotent, also for unknown
// templates. It fails with ErrConflict if the host needs the copy, or if it is the last copy of a registered template.
type RemoveTemplateCopy struct {
	Digest string `json:"digest"`
	Host   string `json:"host"`
}

// DeleteTemplate removes a template by name. It fails with ErrConflict while containers use it.
type DropTemplate struct {
	Name string `json:"name"`
}

// CreateContainer creates a container on Container.Host and returns the *Container. ID 0 selects the next free CTID,
// and an empty Name becomes ct<ID>. The state assigns the addresses, MAC, UID range, generation and epoch.
//
// IP is "none" or a comma-separated list of "auto" (the default: one address from each pool), "auto4", "auto6", and
// pool addresses with an optional prefix length.
type CreateContainer struct {
	Container Container `json:"container"`
	IP        string    `json:"ip"`
}

// CreateContainers creates many containers in one log entry and returns one Created per item. Each part succeeds or
// fails as a whole, independently of the others. Names and CTIDs work as in CreateContainer. A container that is
// requested stopped is recorded as stopped, so its host has nothing to do.
type CreateContainers struct {
	Specs []Container    `json:"specs"` // settings shared by items
	Items []NewContainer `json:"items"`
	Parts []int          `json:"parts,omitempty"` // number of items in each part; empty: one part per item
	At    time.Time      `json:"at"`

	Keys []*IdempotencyKey `json:"keys,omitempty"` // by part; see CreateOnce
}

// NewContainer is one container of a batch.
type NewContainer struct {
	Spec     int    `json:"spec"` // index into Specs
	ID       int    `json:"id,omitempty"`
	Name     string `json:"name,omitempty"`
	Hostname string `json:"hostname,omitempty"` // empty: the spec's hostname, or the name
	IP       string `json:"ip,omitempty"`
	Host     string `json:"host,omitempty"`
	Standby  string `json:"standby,omitempty"` // of a highly available container
	Why      string `json:"why,omitempty"`
	Waits    bool   `json:"waits,omitempty"` // no host has capacity; record it as waiting
}

// Created is the outcome for one container of a batch.
type Created struct {
	Container *Container
	Err       error
}

// PlaceContainer assigns a host to a waiting container and returns the *Container. Without Host, it only updates the
// reason for waiting. It fails with ErrStale if the container is not waiting, and with ErrNoFit if it does not fit.
type PlaceContainer struct {
	ID      int       `json:"id"`
	Host    string    `json:"host"`
	Standby string    `json:"standby,omitempty"` // of a highly available container
	Why     string    `json:"why"`
	At      time.Time `json:"at"`
}

// SetDesired sets a container's desired state and returns the *Container. A change or a Restart (only with WantRunning)
// increments the epoch. A change fails with ErrConflict if the container is being destroyed, and with ErrLocked during
// an operation.
type SetDesired struct {
	ID      int     `json:"id"`
	Desired Desired `json:"desired"`
	Restart bool    `json:"restart"`
	GraceMS int64   `json:"grace_ms,omitempty"` // stop timeout before it is killed; 0: the default
}

// SetContainer atomically changes the non-nil settings and returns the *Container. Labels are merged, and an empty
// value removes one. It fails with ErrNoFit if the new limits or rules do not allow the container on its host.
type SetContainer struct {
	ID        int               `json:"id"`
	Limits    *Limits           `json:"limits"`
	Name      *string           `json:"name"`
	Hostname  *string           `json:"hostname"`
	Text      *string           `json:"text"`
	OnBoot    *OnBoot           `json:"onboot,omitempty"`
	Restart   *RestartPolicy    `json:"restart,omitempty"`
	BootOrder *int              `json:"boot_order,omitempty"`
	Disabled  *bool             `json:"disabled,omitempty"` // ErrConflict unless the desired state is stopped
	Labels    map[string]string `json:"labels"`
	Rules     *Rules            `json:"rules,omitempty"`
	RPOMS     *int64            `json:"rpo_ms,omitempty"`     // see HA.RPOMS
	MaxLagMS  *int64            `json:"max_lag_ms,omitempty"` // see HA.MaxLagMS
	Standby   *string           `json:"standby,omitempty"`    // replaces the standby, as AssignStandby does

	IP    *string  `json:"ip,omitempty"`     // replaces the addresses of eth0, as in CreateContainer; auto keeps current ones
	IPAdd []string `json:"ip_add,omitempty"` // additional addresses
	IPDel []string `json:"ip_del,omitempty"` // applied before IPAdd

	Firewall *Firewall `json:"firewall,omitempty"` // replaces the whole firewall

	NameServers   []string `json:"name_servers,omitempty"`   // replaces the list; DefaultDNS alone selects the cluster's
	SearchDomains []string `json:"search_domains,omitempty"` // like NameServers

	NICDel    []string        `json:"nic_del,omitempty"` // names; applied before NICAdd
	NICAdd    []NIC           `json:"nic_add,omitempty"` // Addresses holds values as in IP; index 0 selects a free one
	Unpublish []PublishedPort `json:"unpublish,omitempty"`
	Publish   []PublishedPort `json:"publish,omitempty"`

	Application ApplicationChange `json:"application,omitzero"` // takes effect at the next start

	Features map[string]bool `json:"features,omitempty"`  // merged; false disables one
	MountDel []string        `json:"mount_del,omitempty"` // container paths; applied before MountAdd
	MountAdd []Mount         `json:"mount_add,omitempty"`
	Scripts  Scripts         `json:"scripts,omitempty"` // merged; an empty text removes one

	// Rollback marks the undoing of a change that the host rejected. No quota refuses it.
	Rollback bool `json:"rollback,omitempty"`
}

// ReportContainer stores the state that the owner observed, and returns the *Container. It fails with ErrStale if Host
// or Generation is not the owner's.
type ReportContainer struct {
	ID         int            `json:"id"`
	Host       string         `json:"host"`
	Generation uint64         `json:"generation"`
	State      ContainerState `json:"state"`
	Detail     string         `json:"detail"`
	Restarted  bool           `json:"restarted"`         // it must be restarted from disk after a fault
	Resumed    bool           `json:"resumed"`           // suspending failed; the desired state returns to running
	Halted     bool           `json:"halted,omitempty"`  // it exited by itself or must not start at boot; the desired state becomes stopped
	Booted     bool           `json:"booted,omitempty"`  // its host booted and must start it
	Operation  string         `json:"operation"`         // the migration that hit the fault, so that the restart counts once; empty: the host failed
	Earlier    int            `json:"earlier,omitempty"` // with Restarted: restarts before this one that could not be reported
	// CheckpointFailure describes the dump or restore that failed, if one did; see Blocker.Failed.
	CheckpointFailure string `json:"checkpoint_failure,omitempty"`
	// LayerSpace is the Limits.DiskSpace that a boot has resized the private layer to; 0: it has not, or has no limit.
	LayerSpace int64 `json:"layer_space,omitempty"`
	// SavedMemory is the size of the memory of a suspended container, in bytes; 0: unknown.
	SavedMemory int64 `json:"saved_memory,omitempty"`
	// SavedCPUClass is the CPU class of that memory; empty: there is none, or it is unknown.
	SavedCPUClass string `json:"saved_cpu_class,omitempty"`
}

// RemoveContainer records that the owner deleted a container that was being destroyed.
type RemoveContainer struct {
	ID         int    `json:"id"`
	Host       string `json:"host"`
	Generation uint64 `json:"generation"`
}

// BeginMigration locks a container, reserves capacity on the target, and returns the *Operation. It fails with ErrStale
// if From or Generation is not the owner's.
type BeginMigration struct {
	Operation Operation `json:"operation"`
}

// CommitMigration makes the target the owner, increments the generation, and returns the *Container. It is idempotent,
// and fails with ErrStale after an abort.
type CommitMigration struct {
	Operation string `json:"operation"`
}

// AbortMigration aborts an uncommitted migration and returns the *Operation. It is idempotent, and fails with ErrStale
// after a commit.
type AbortMigration struct {
	Operation string    `json:"operation"`
	Reason    string    `json:"reason"`
	At        time.Time `json:"at"`
	Refused   bool      `json:"refused"` // nothing was frozen yet, or the downtime limit was exceeded
	// CheckpointFailure describes the dump or restore that failed, if one did; see Blocker.Failed.
	CheckpointFailure string `json:"checkpoint_failure,omitempty"`
}

// FinishMigration finishes a committed migration, unlocks the container, and returns the *Operation. It is idempotent.
type FinishMigration struct {
	Operation string     `json:"operation"`
	Result    MoveResult `json:"result"`
	At        time.Time  `json:"at"`
}

// BeginPlan records a plan and returns the *Operation. The plan starts at once unless its status is OpProposed. It
// fails with ErrConflict while another plan is active, except that different hosts can be drained concurrently.
type BeginPlan struct {
	Operation Operation `json:"operation"`
}

// StepPlan updates one step of a plan and returns the *Operation. An empty Migration keeps the recorded one.
type StepPlan struct {
	Operation string `json:"operation"`
	Step      int    `json:"step"` // index into Steps
	Migration string `json:"migration"`
	Status    string `json:"status"`
	Reason    string `json:"reason,omitempty"`
}

// SetPlan approves, pauses or resumes a plan, and returns the *Operation. It fails with ErrConflict like BeginPlan.
type SetPlan struct {
	Operation string          `json:"operation"`
	Status    OperationStatus `json:"status"`        // OpRunning or OpPaused
	Why       string          `json:"why,omitempty"` // reason for pausing; empty: a user's request
}

// ExtendPlan appends steps to an active plan, updates its maintenance progress, and returns the *Operation. It fails
// with ErrStale unless the plan has Known steps, because a previous leader may have added them.
type ExtendPlan struct {
	Operation   string       `json:"operation"`
	Known       int          `json:"known"`
	Steps       []Move       `json:"steps"`
	Maintenance *Maintenance `json:"round,omitempty"`
}

// SetAutomation replaces the automation settings and returns the *Automation.
type SetAutomation struct {
	Automation Automation `json:"automation"`
}

// EndPlan gives a plan a final status, withdraws its unstarted steps, and returns the *Operation. It is idempotent.
type EndPlan struct {
	Operation string          `json:"operation"`
	Status    OperationStatus `json:"status"`
	Error     string          `json:"error"`
	At        time.Time       `json:"at"`
}

// ReportPreflight stores the owner's preflight result for a running container, and returns the *Container. It fails
// with ErrStale if Host or Generation is not the owner's, and is ignored if the container is not running.
type ReportPreflight struct {
	ID         int             `json:"id"`
	Host       string          `json:"host"`
	Generation uint64          `json:"generation"`
	Result     PreflightResult `json:"verdict"`
}

// SetPolicy replaces the placement policy and returns the *Policy. Existing containers stay, even if they exceed it.
type SetPolicy struct {
	Policy Policy `json:"policy"`
}

// SetHost changes the non-nil settings of a host and returns the *Host. Capacity may drop below what is reserved; then
// nothing new fits.
type SetHost struct {
	Name          string            `json:"name"`
	Reserve       *Resources        `json:"reserve"`
	MaxContainers *int64            `json:"max_containers"`
	Watts         *int64            `json:"watts,omitempty"`
	Labels        map[string]string `json:"labels,omitempty"` // merged; an empty value reverts to the label from agent.yaml
	Power         *Power            `json:"power,omitempty"`
}

// BeginTask locks a container for a local operation and returns the *Operation. It fails with ErrStale if From or
// Generation is not the owner's. A clone also creates and locks the new container on the same host.
type BeginTask struct {
	Operation Operation `json:"operation"`
	Clone     Container `json:"clone"` // as in CreateContainer; host and template come from the source
	IP        string    `json:"ip"`
}

// EndTask finishes a local operation, unlocks the container, and returns the *Operation. It is idempotent. A failed
// clone is destroyed.
type EndTask struct {
	Operation string    `json:"operation"`
	Error     string    `json:"error"`
	Bytes     int64     `json:"bytes"`           // of a snapshot
	Notes     []string  `json:"notes,omitempty"` // what a restore has dropped
	At        time.Time `json:"at"`
	// CheckpointFailure describes the dump or restore that failed, if one did; see Blocker.Failed.
	CheckpointFailure string `json:"checkpoint_failure,omitempty"`
}

// TrashContainer stops and hides a container, frees its name, and returns the *Container. It is idempotent.
type TrashContainer struct {
	ID int       `json:"id"`
	At time.Time `json:"at"`
}

// RestoreContainer takes a container out of the trash, renames it if Name is set, and returns the *Container. It is
// idempotent. It fails with ErrConflict if the name is taken, and with ErrNoFit if the host lacks capacity.
type RestoreContainer struct {
	// Replaced must be set for a container that a restore has replaced, because that needs the caller's checks.
	Replaced bool `json:"replaced,omitempty"`

	ID   int    `json:"id"`
	Name string `json:"name"`
}

// CreateNetwork registers a network and returns the *Network. It is idempotent.
type AddNetwork struct {
	Network Network `json:"network"`
}

// DeleteNetwork removes a network. It fails with ErrConflict while containers use it.
type DropNetwork struct {
	Name string `json:"name"`
}

// CreateVolume registers a volume and returns the *Volume. It is idempotent.
type AddVolume struct {
	Volume Volume `json:"volume"`
}

// ResizeVolume sets the size in bytes of a managed volume, updates the reservations of its containers, and returns the
// *Volume. It fails with ErrNoFit if the host lacks capacity, and with ErrLocked if a container is locked.
type ResizeVolume struct {
	Name string `json:"name"`
	Size int64  `json:"size"`
}

// DeleteVolume removes a volume. It fails with ErrConflict while containers mount it. Hosts delete the data of a managed
// volume unless it was lost. Files in a user's directory stay.
type DropVolume struct {
	Name string `json:"name"`
}

// ReleaseVolumes records that a removed host's containers have stopped, so that others may write to their volumes.
type ReleaseVolumes struct {
	Name string `json:"name,omitempty"` // one volume; ErrNotFound if it does not exist
	Key  string `json:"key,omitempty"`  // or all volumes blocked by the host with this key
}

// AddPool adds a pool for an address family that the network lacks, and returns the *Network.
type AddPool struct {
	Network string      `json:"network"` // empty: the default network
	Pool    AddressPool `json:"pool"`
}

// ReportData records that the owner has created a container's layer and the data of some of its volumes. From then on
// their absence is an error. Idempotent. ErrStale when the container is not this host's.
type ReportData struct {
	ID      int       `json:"id"`
	Created time.Time `json:"created"` // of the container
	Host    string    `json:"host"`
	Volumes []string  `json:"volumes,omitempty"` // by Source
}

// AdoptOrphan creates a container or volume from an orphan, on the orphan's host, and returns the *Adoption. A
// container is stopped, or suspended if the orphan was. It keeps its CTID, user IDs, addresses and ports where they are
// available. The command fails with ErrConflict if a name is taken or saved memory could not be restored, ErrNotFound
// if a template, network or volume is missing, and ErrNoFit if the host lacks capacity.
type AdoptOrphan struct {
	Orphan  Orphan    `json:"orphan"`
	Volumes []Orphan  `json:"volumes,omitempty"` // orphaned volumes of the same host that the container mounts
	Present []string  `json:"present,omitempty"` // digests of the orphan's templates that its host has
	At      time.Time `json:"at"`
	AdoptOptions
}

// AdoptOptions are a user's choices for an adoption. The zero value keeps everything.
type AdoptOptions struct {
	Name          string   `json:"name,omitempty"`
	ID            int      `json:"id,omitempty"`             // CTID
	Template      string   `json:"template,omitempty"`       // only for a container without an ownership record
	Unbind        []string `json:"unbind,omitempty"`         // mounts to leave out, by their paths inside
	DiscardMemory bool     `json:"discard_memory,omitempty"` // of a suspended container and of snapshots
}

// TickTrash advances the trash clock by one TrashTick. It is not idempotent.
type TickTrash struct{}

// AssignStandby chooses the host of a container's standby, or none, and returns the *Container. It fails with ErrStale
// unless Serial is that of the current assignment, with ErrConflict during a failover, and with ErrNoFit.
type AssignStandby struct {
	ID     int    `json:"id"`
	Serial uint64 `json:"serial"`
	Host   string `json:"host"`
}

// ReportStandby is the owner's report that the standby has a complete copy and that the container runs only under a
// lease. It returns the *Container, and fails with ErrStale if the owner, the standby or the disk layout has changed.
// It fails with ErrLocked if the standby would become ready during a migration.
type ReportStandby struct {
	ID         int       `json:"id"`
	Host       string    `json:"host"`
	Generation uint64    `json:"generation"`
	Serial     uint64    `json:"serial"`
	Layout     string    `json:"layout"`            // Container.DiskLayout of the copy
	Lagging    bool      `json:"lagging,omitempty"` // the lag exceeds the RPO
	Why        string    `json:"why,omitempty"`     // why it lags
	At         time.Time `json:"at"`
}

// ReportLag is the owner's report of HA.Stale and HA.Synced, and returns the *Container. It fails with ErrStale if the
// owner, the standby or the disk layout has changed.
type ReportLag struct {
	ID         int    `json:"id"`
	Host       string `json:"host"`
	Generation uint64 `json:"generation"`
	Serial     uint64 `json:"serial"`
	Layout     string `json:"layout"`
	Stale      bool   `json:"stale,omitempty"`
	Synced     Tips   `json:"synced,omitempty"` // empty: unchanged
}

// ReportCopy is the report of a standby that was ready: it has no usable copy, or it has one again. A loss clears
// HA.Ready and ends a pending failover, and ReportStandby fails with ErrStale until the copy is back. ReportCopy returns
// the *Container, and fails like ReportStandby.
type ReportCopy struct {
	ID         int       `json:"id"`
	Host       string    `json:"host"` // the standby
	Generation uint64    `json:"generation"`
	Serial     uint64    `json:"serial"`
	Layout     string    `json:"layout"`
	Usable     bool      `json:"usable,omitempty"`
	At         time.Time `json:"at"`
}

// BeginFailover stops the quorum from granting leases for a container, and returns the *Container. Host and Generation
// are the owner's. It is idempotent, and fails with ErrConflict unless the standby is ready.
type BeginFailover struct {
	ID         int       `json:"id"`
	Host       string    `json:"host"`
	Generation uint64    `json:"generation"`
	Forced     bool      `json:"forced,omitempty"`
	AcceptLoss bool      `json:"accept_loss,omitempty"` // only with Forced
	At         time.Time `json:"at"`
}

// AbortFailover ends a pending failover without a takeover, and returns the *Container. Host is the owner or the
// standby. The state accepts only the first of AbortFailover and CommitFailover; the other fails with ErrStale.
type AbortFailover struct {
	ID      int    `json:"id"`
	Host    string `json:"host"`
	Attempt uint64 `json:"attempt"`
}

// BlockFailover is the report of Host, the standby, that it cannot or must not take over. It returns the *Container. A
// forced failover ends. Any other stays pending, until the owner aborts it or the standby commits it after all.
type BlockFailover struct {
	ID      int       `json:"id"`
	Host    string    `json:"host"`
	Attempt uint64    `json:"attempt"`
	Why     string    `json:"why"`
	At      time.Time `json:"at"`
}

// ReportPowerOff records that the leader switched the owner off after it saw Failover.Expired, and returns the
// *Container. It fails with ErrStale if the attempt has ended.
type ReportPowerOff struct {
	ID      int    `json:"id"`
	Attempt uint64 `json:"attempt"`
}

// CommitFailover makes Host, the standby, the owner of a container and its volumes, and returns the *Container. It ends
// a migration or task of the container. The sender must have waited for all grants to expire. If the container writes
// to shared storage, it only sets Failover.Expired, and must be repeated after ReportPowerOff.
type CommitFailover struct {
	ID      int       `json:"id"`
	Host    string    `json:"host"`
	Attempt uint64    `json:"attempt"`
	Why     string    `json:"why,omitempty"`
	LossMS  int64     `json:"loss_ms,omitempty"` // see LeftBehind
	At      time.Time `json:"at"`
}
