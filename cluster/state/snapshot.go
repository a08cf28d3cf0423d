package state

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
)

// snapshot is the State as JSON; lists are sorted, so equal States write equal bytes. The version must stay the first
// key, so that it is known even if the rest cannot be decoded.
type snapshot struct {
	Version    int                         `json:"version"`
	Level      cluster.Level               `json:"level,omitempty"`
	Settings   *cluster.Settings           `json:"settings"`
	Hosts      []*cluster.Host             `json:"hosts"`
	Containers []*cluster.Container        `json:"containers"`
	Templates  []*cluster.Template         `json:"templates"`
	Replaced   []*cluster.Template         `json:"replaced"`
	Operations []*cluster.Operation        `json:"operations"`
	Tokens     []*cluster.Token            `json:"tokens"`
	Users      []*cluster.User             `json:"users,omitempty"`
	APITokens  []*cluster.APIToken         `json:"api_tokens,omitempty"`
	OIDC       *cluster.OIDCProvider       `json:"oidc,omitempty"`
	Moves      map[int]*cluster.MoveResult `json:"moves"`
	Policy     cluster.Policy              `json:"policy,omitzero"`
	Automation *cluster.Automation         `json:"automation,omitempty"`
	Networks   []*cluster.Network          `json:"networks,omitempty"`
	Volumes    []*cluster.Volume           `json:"volumes,omitempty"`
	Projects   []*cluster.Project          `json:"projects,omitempty"`
	NextID     int                         `json:"next_id"`
	HighID     int                         `json:"high_id"`
	Generation uint64                      `json:"generation"`
	Tombstones []cluster.Stamp             `json:"tombstones,omitempty"`
	Abandoned  []abandonedCopy             `json:"abandoned,omitempty"`
	TrashClock int64                       `json:"trash_clock,omitempty"`
	Receipts   []*cluster.Receipt          `json:"receipts,omitempty"`

	NotificationTargets []*cluster.NotificationTarget `json:"notification_targets,omitempty"`

	BackupTargets   []*cluster.BackupTarget   `json:"backup_targets,omitempty"`
	BackupSchedules []*cluster.BackupSchedule `json:"backup_schedules,omitempty"`

	SnapshotSchedules []*cluster.SnapshotSchedule `json:"snapshot_schedules,omitempty"`

	StoragePools []*cluster.StoragePool `json:"storage_pools,omitempty" since:"3"`
	Disks        []*diskRecord          `json:"disks,omitempty" since:"3"`

	Endings   []ending    `json:"endings,omitempty" since:"3"`
	CloneJobs []*CloneJob `json:"clone_jobs,omitempty" since:"3"`

	Floating     []*cluster.Floating `json:"floating,omitempty"`
	FloatingTerm uint64              `json:"floating_term,omitempty"`

	Timeline storedTimeline `json:"timeline,omitzero"`
	Usage    storedBooks    `json:"usage,omitzero"`
}

// Snapshot writes the whole state for ReadState. Equal states produce equal bytes.
func (s *State) Snapshot(w io.Writer) error {
	err := json.NewEncoder(w).Encode(snapshot{
		Version:    formatversion.First,
		Level:      s.level,
		Settings:   s.settings,
		Hosts:      s.Hosts(),
		Containers: s.Containers(),
		Templates:  s.Templates(),
		Replaced: slices.SortedFunc(maps.Values(s.replaced), func(a, b *cluster.Template) int {
			return strings.Compare(replacedKey(a), replacedKey(b))
		}),
		Operations: s.Operations(),
		Tokens:     s.Tokens(),
		Users:      s.Users(),
		APITokens:  s.APITokens(""),
		OIDC:       s.oidc,
		Moves:      s.lastMoves(),
		Policy:     s.policy,
		Automation: s.automation,
		Networks:   s.Networks()[1:],
		Volumes:    s.Volumes(),
		Projects:   sortedProjects(s.projects),
		NextID:     s.nextID,
		HighID:     s.highID,
		Generation: s.generation,
		Tombstones: s.tombstones,
		Abandoned:  s.abandoned,
		TrashClock: s.trashClock,
		Receipts:   s.receipts,

		NotificationTargets: s.NotificationTargets(),

		BackupTargets:   s.Backups().Targets(),
		BackupSchedules: s.Backups().Schedules(),

		SnapshotSchedules: s.SnapshotSchedules(),

		StoragePools: s.StoragePools(),
		Disks:        s.diskRecords(),

		Endings: s.endings,
		CloneJobs: slices.SortedFunc(maps.Values(s.cloneJobs), func(a, b *CloneJob) int {
			return strings.Compare(a.Operation, b.Operation)
		}),

		Floating:     s.FloatingAddresses(),
		FloatingTerm: s.floatingTerm,

		Timeline: s.timeline.stored(),
		Usage:    s.books.stored(),
	})
	if err != nil {
		return fmt.Errorf("failed to write the snapshot: %w", err)
	}
	return nil
}

// ReadState reads the output of Snapshot. It returns ErrNewer for a snapshot from a later version.
func ReadState(r io.Reader) (*State, error) {
	var snap snapshot
	err := json.NewDecoder(r).Decode(&snap)
	newer := cmp.Or(
		formatversion.State.Check("the snapshot", snap.Version),
		snap.Level.CheckRunsAt(cluster.CurrentLevel),
	)
	if newer != nil { // also the cause of a failed decoding
		return nil, newer
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read the snapshot: %w", err)
	}
	if snap.Version < formatversion.First {
		return nil, cluster.Refuse(cluster.ErrInvalid, "not a vzcluster snapshot: it has no version")
	}
	s := NewState()
	s.level = snap.Level
	s.settings = snap.Settings
	s.timeline = snap.Timeline.load()
	s.books = snap.Usage.load()
	fill(s.hosts, snap.Hosts, func(h *cluster.Host) string { return h.Name })
	fill(s.templates, snap.Templates, func(t *cluster.Template) string { return t.Key() })
	fill(s.replaced, snap.Replaced, func(t *cluster.Template) string { return replacedKey(t) })
	fill(s.operations, snap.Operations, func(o *cluster.Operation) string { return o.ID })
	fill(s.cloneJobs, snap.CloneJobs, func(j *CloneJob) string { return j.Operation })
	// putContainer derives fields of a container from these.
	fill(s.projects, snap.Projects, func(p *cluster.Project) string { return p.Name })
	s.policy = snap.Policy
	s.automation = snap.Automation
	s.containers.begin()
	for _, c := range snap.Containers {
		if c != nil {
			s.putContainer(c)
		}
	}
	s.containers.end()
	s.touch()
	fill(s.tokens, snap.Tokens, func(t *cluster.Token) string { return t.ID })
	fill(s.users, snap.Users, func(u *cluster.User) string { return u.Name })
	fill(s.apiTokens, snap.APITokens, func(t *cluster.APIToken) string { return t.ID })
	s.oidc = snap.OIDC
	for id, last := range snap.Moves {
		s.moves.put(uint32Key(uint32(id)), last)
	}
	fill(s.networks, snap.Networks, func(n *cluster.Network) string { return n.Key() })
	fill(s.floating, snap.Floating, func(f *cluster.Floating) string { return f.Network })
	fill(s.volumes, snap.Volumes, func(v *cluster.Volume) string { return v.Key() })
	fill(s.notificationTargets, snap.NotificationTargets, func(t *cluster.NotificationTarget) string { return t.Name })
	fill(s.backupTargets, snap.BackupTargets, func(t *cluster.BackupTarget) string { return t.Name })
	fill(s.backupSchedules, snap.BackupSchedules, func(p *cluster.BackupSchedule) string { return p.Name })
	fill(s.snapshotSchedules, snap.SnapshotSchedules, func(p *cluster.SnapshotSchedule) string { return p.Name })
	fill(s.disks, snap.Disks, (*diskRecord).key)
	fill(s.storagePools, snap.StoragePools, func(p *cluster.StoragePool) string { return p.Name })
	s.hostsChanged()
	s.changed = false
	s.writes = nil
	s.nextID = max(snap.NextID, cluster.FirstCTID)
	s.highID = snap.HighID
	s.generation = snap.Generation
	s.tombstones = snap.Tombstones
	s.abandoned = snap.Abandoned
	s.endings = slices.DeleteFunc(snap.Endings, func(e ending) bool { return s.operations[e.Operation] == nil })
	s.trashClock = snap.TrashClock
	s.floatingTerm = snap.FloatingTerm
	s.receipts = slices.DeleteFunc(snap.Receipts, func(r *cluster.Receipt) bool { return r == nil })
	return s, nil
}

func (s *State) lastMoves() map[int]*cluster.MoveResult {
	byID := make(map[int]*cluster.MoveResult, s.moves.len())
	s.moves.walk(nil, func(key []byte, last *cluster.MoveResult) bool {
		byID[int(binary.BigEndian.Uint32(key))] = last
		return false
	})
	return byID
}

func fill[K comparable, V any](m map[K]*V, list []*V, key func(*V) K) {
	for _, v := range list {
		if v != nil {
			m[key(v)] = v
		}
	}
}
