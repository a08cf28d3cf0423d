package cluster

import "time"

// The kinds of operation that have a BackupJob. Any of them can be ended early by EndBackup; its host must then stop.
const (
	// OpBackup starts as a task on the container's host, which captures the disks. A successful EndTask only unlocks
	// the container. The host then stores the capture and commits EndBackup, so the container is free to stop or move
	// meanwhile. Without a container, the leader backs up the cluster's state.
	OpBackup OperationKind = "backup"
	// OpRestore is a task that fills the layer and volumes of a new container. A successful EndTask makes the status
	// OpCommitted, and the leader then commits FinishRestore. After a failure the container and its new volumes are
	// deleted.
	OpRestore OperationKind = "restore"

	OpBackupMany     OperationKind = "backup-many"     // the leader starts an OpBackup for each item
	OpRestoreCluster OperationKind = "restore-cluster" // the leader starts an OpRestore for each item
	OpVerify         OperationKind = "verify"          // the leader checks a repository
	OpPrune          OperationKind = "prune"           // the leader deletes backups and frees their space
)

// BackupJob holds the parameters and results of an operation on backups.
type BackupJob struct {
	// Target is empty if the data goes to a file or comes from one, through a request to the host that runs the
	// operation.
	Target   string `json:"target,omitempty"`
	Project  string `json:"project,omitempty"`  // whose users may see the operation, spelled out; empty: nobody's
	Name     string `json:"name,omitempty"`     // qualified name of the container; restore: the one that it will have
	ID       string `json:"id,omitempty"`       // restore: the backup to read; backup: the result
	Schedule string `json:"schedule,omitempty"` // that started it
	Serial   uint64 `json:"serial,omitempty"`   // orders the active operations; see Backups.HasTurn
	Item     int    `json:"item,omitempty"`     // index in the Items of its parent

	// Volumes says which volumes a restore fills. It maps the name in the backup to the name of the new volume.
	Volumes map[string]string `json:"volumes,omitempty"`
	Restore *RestorePlan      `json:"restore,omitempty"`

	Items []BackupItem `json:"items,omitempty"` // backup-many, restore-cluster
	// prune: the backups to delete, unless a schedule's retention decides
	Remove   []string `json:"remove,omitempty"`
	ReadData bool     `json:"read_data,omitempty"` // verify: read all data, not only the structure

	Result BackupResult `json:"result,omitzero"`
	Notes  []string     `json:"notes,omitempty"` // what it left out or could not keep

	// NewProject and NewNetworks say what a restore has created. A failure removes them.
	NewProject  bool     `json:"new_project,omitempty" since:"3"`
	NewNetworks []string `json:"new_networks,omitempty" since:"3"` // qualified names

	// backup: when the container was created, because a CTID can be used again
	Created time.Time `json:"created,omitzero" since:"3"`
}

// BackupResult holds the measurements of a successful operation.
type BackupResult struct {
	Bytes   int64   `json:"bytes,omitempty"`    // backup: size of the files
	Added   int64   `json:"added,omitempty"`    // backup: bytes by which the repository grew
	Files   int64   `json:"files,omitempty"`    // backup
	PauseMS float64 `json:"pause_ms,omitempty"` // backup: the longest freeze, or wait of the writes
	Backups int     `json:"backups,omitempty"`  // verify: backups checked; prune: backups deleted
}

// BackupItem is one container of an operation on many, or the cluster's state.
type BackupItem struct {
	Name      string          `json:"name,omitempty"`      // qualified name; empty: the cluster's state
	Container int             `json:"container,omitempty"` // CTID; before a restore, 0 means that of the backup
	Backup    string          `json:"backup,omitempty"`    // restore: the backup to read; backup: the result
	Operation string          `json:"operation,omitempty"`
	Status    OperationStatus `json:"status,omitempty"` // empty: not started
	Error     string          `json:"error,omitempty"`
	Notes     []string        `json:"notes,omitempty"`

	// until a backup starts: when the container was created, because a CTID can be used again
	Created time.Time `json:"created,omitzero" since:"3"`
}

// IsOf reports whether a container with the item's CTID is the one that an operation has selected at a time.
func (i BackupItem) IsOf(c *Container, selected time.Time) bool {
	if !i.Created.IsZero() {
		return c.Created.Equal(i.Created)
	}
	// Below level 3, the dates only tell a renamed container from a new one.
	hasItsName := i.Name != "" && c.Key() == i.Name
	return hasItsName || !c.Created.After(selected)
}

// HasItems reports whether the operation only starts other operations on backups.
func (o *Operation) HasItems() bool { return o.Kind == OpBackupMany || o.Kind == OpRestoreCluster }

// RestoreOptions are a user's choices for a restore. With the zero value, the container gets its former name, and its
// former CTID, addresses, ports and volume names where they are free.
type RestoreOptions struct {
	Name    string   `json:"name,omitempty"`    // another name; the container then gets a new CTID and new addresses
	Project string   `json:"project,omitempty"` // spelled out; empty: the selected project, or else the former one
	Host    string   `json:"host,omitempty"`    // empty: the host of the replaced container, or the scheduler's choice
	Network string   `json:"network,omitempty"` // another network for eth0
	IP      string   `json:"ip,omitempty"`      // other addresses for eth0, as in CreateContainer
	Unbind  []string `json:"unbind,omitempty"`  // mounts to leave out, by their paths inside
	// Replace restores in place if a container has the name: once the data is complete, that container goes to the
	// trash, and the restored one takes its name, addresses, ports and volume names. Without Replace, a taken name is
	// an error. If the project's quotas do not allow both, the replaced container and volumes are deleted.
	Replace bool `json:"replace,omitempty"`
	// Start says whether to start the container. If it is nil, a container with its former name starts if it was
	// running at the backup or replaces a running one, and a container with another name stays stopped.
	Start     *bool `json:"start,omitempty"`
	NoScripts bool  `json:"no_scripts,omitempty"` // leave out the action scripts
	// Trust accepts what gives access to the hosts from a backup file: action scripts, directories, devices and
	// networks of the hosts. Without it, such a file is refused.
	Trust bool `json:"trust,omitempty"`
	// Storage is the storage pool for all restored disks. If it is empty, each disk returns to its storage pool, or
	// goes to the project's default if that one is missing or not allowed.
	Storage string `json:"storage,omitempty" since:"3"`
}

// RestorePlan says what FinishRestore does.
type RestorePlan struct {
	Start    bool  `json:"start,omitempty"`
	RPOMS    int64 `json:"rpo_ms,omitempty"`
	MaxLagMS int64 `json:"max_lag_ms,omitempty"`
	Template bool  `json:"template,omitempty"` // offer the template for new containers, if its name is free

	Original        int       `json:"original,omitempty"` // CTID of the container to replace
	OriginalCreated time.Time `json:"original_created,omitzero"`
	// checksum of what the original was allowed when the restore began
	Grants  string   `json:"grants,omitempty"`
	Inherit []string `json:"inherit,omitempty"` // the interfaces that get the original's addresses
	// Later holds the mounts, by their index, of the volumes that only the original may write to until it has stopped.
	Later   map[int]Mount `json:"later,omitempty"`
	Swapped bool          `json:"swapped,omitempty"` // the original is in the trash, but may still be running

	// Discard deletes the original once the data is complete, with the volumes that have the sources DiscardVolumes.
	Discard        bool     `json:"discard,omitempty" since:"3"`
	DiscardVolumes []string `json:"discard_volumes,omitempty" since:"3"`
	// OriginalUse describes the name and the lifetime that the original had when the restore began.
	OriginalUse string `json:"original_use,omitempty" since:"3"`
}

// CheckStandbyNotNeeded refuses to replace a container whose host is down and that can fail over, because a container
// in the trash loses its standby.
func (c *Container) CheckStandbyNotNeeded() error {
	if !c.HA.Ready {
		return nil
	}
	return Refuse(ErrConflict,
		"the host of %s is down, and a restore in place would delete its only recent copy, on %s; "+
			"run 'vzcluster failover %s' first, or restore with --name",
		c.Ref(), c.HA.Standby, c.Key())
}
