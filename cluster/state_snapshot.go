package cluster

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// snapshotVersion must be incremented when an older version could no longer read a snapshot correctly.
const snapshotVersion = 1

// snapshot is the State as JSON; lists are sorted, so equal States write equal bytes.
type snapshot struct {
	Version    int                 `json:"version"`
	Settings   *Settings           `json:"settings"`
	Hosts      []*Host             `json:"hosts"`
	Containers []*Container        `json:"containers"`
	Templates  []*Template         `json:"templates"`
	Replaced   []*Template         `json:"replaced"`
	Operations []*Operation        `json:"operations"`
	Tokens     []*Token            `json:"tokens"`
	Users      []*User             `json:"users,omitempty"`
	APITokens  []*APIToken         `json:"api_tokens,omitempty"`
	Moves      map[int]*MoveResult `json:"moves"`
	Policy     Policy              `json:"policy,omitzero"`
	Automation *Automation         `json:"automation,omitempty"`
	Networks   []*Network          `json:"networks,omitempty"`
	Volumes    []*Volume           `json:"volumes,omitempty"`
	Projects   []*Project          `json:"projects,omitempty"`
	NextID     int                 `json:"next_id"`
	HighID     int                 `json:"high_id"`
	Generation uint64              `json:"generation"`
	Tombstones []Stamp             `json:"tombstones,omitempty"`
	Abandoned  []abandonedCopy     `json:"abandoned,omitempty"`
	TrashClock int64               `json:"trash_clock,omitempty"`
	Receipts   []*Receipt          `json:"receipts,omitempty"`

	BackupTargets   []*BackupTarget   `json:"backup_targets,omitempty"`
	BackupSchedules []*BackupSchedule `json:"backup_schedules,omitempty"`

	Floating     []*Floating `json:"floating,omitempty"`
	FloatingTerm uint64      `json:"floating_term,omitempty"`

	Timeline storedTimeline `json:"timeline,omitzero"`
}

// Snapshot writes the whole state for ReadState. Equal states produce equal bytes.
func (s *State) Snapshot(w io.Writer) error {
	err := json.NewEncoder(w).Encode(snapshot{
		Version:    snapshotVersion,
		Settings:   s.settings,
		Hosts:      s.Hosts(),
		Containers: s.Containers(),
		Templates:  s.Templates(),
		Replaced: slices.SortedFunc(maps.Values(s.replaced), func(a, b *Template) int {
			return strings.Compare(a.replacedKey(), b.replacedKey())
		}),
		Operations: s.Operations(),
		Tokens:     s.Tokens(),
		Users:      s.Users(),
		APITokens:  s.APITokens(""),
		Moves:      s.moves,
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

		BackupTargets:   s.Backups().Targets(),
		BackupSchedules: s.Backups().Schedules(),

		Floating:     s.FloatingAddresses(),
		FloatingTerm: s.floatingTerm,

		Timeline: s.timeline.stored(),
	})
	if err != nil {
		return fmt.Errorf("failed to write the snapshot: %w", err)
	}
	return nil
}

// ReadState reads the output of Snapshot. It returns ErrNewer for a snapshot from a later version.
func ReadState(r io.Reader) (*State, error) {
	var snap snapshot
	if err := json.NewDecoder(r).Decode(&snap); err != nil {
		return nil, fmt.Errorf("failed to read the snapshot: %w", err)
	}
	switch {
	case snap.Version > snapshotVersion:
		return nil, Refuse(ErrNewer, "the snapshot has version %d, this agent reads up to %d; upgrade this host's agent",
			snap.Version, snapshotVersion)
	case snap.Version < 1:
		return nil, Refuse(ErrInvalid, "not a vzcluster snapshot: it has no version")
	}
	s := NewState()
	s.settings, s.timeline = snap.Settings, snap.Timeline.load()
	fill(s.hosts, snap.Hosts, func(h *Host) string { return h.Name })
	fill(s.templates, snap.Templates, func(t *Template) string { return t.Key() })
	fill(s.replaced, snap.Replaced, func(t *Template) string { return t.replacedKey() })
	fill(s.operations, snap.Operations, func(o *Operation) string { return o.ID })
	s.containers.begin()
	for _, c := range snap.Containers {
		if c != nil {
			s.putContainer(c)
		}
	}
	s.containers.end()
	s.touch()
	fill(s.tokens, snap.Tokens, func(t *Token) string { return t.ID })
	fill(s.users, snap.Users, func(u *User) string { return u.Name })
	fill(s.apiTokens, snap.APITokens, func(t *APIToken) string { return t.ID })
	maps.Copy(s.moves, snap.Moves)
	s.policy, s.automation = snap.Policy, snap.Automation
	fill(s.networks, snap.Networks, func(n *Network) string { return n.Key() })
	fill(s.floating, snap.Floating, func(f *Floating) string { return f.Network })
	fill(s.volumes, snap.Volumes, func(v *Volume) string { return v.Key() })
	fill(s.projects, snap.Projects, func(p *Project) string { return p.Name })
	fill(s.backupTargets, snap.BackupTargets, func(t *BackupTarget) string { return t.Name })
	fill(s.backupSchedules, snap.BackupSchedules, func(p *BackupSchedule) string { return p.Name })
	s.hostsChanged()
	s.changed, s.writes = false, nil
	s.nextID, s.highID, s.generation = max(snap.NextID, FirstCTID), snap.HighID, snap.Generation
	s.tombstones, s.abandoned, s.trashClock, s.floatingTerm = snap.Tombstones, snap.Abandoned, snap.TrashClock, snap.FloatingTerm
	s.receipts = slices.DeleteFunc(snap.Receipts, func(r *Receipt) bool { return r == nil })
	return s, nil
}

func fill[K comparable, V any](m map[K]*V, list []*V, key func(*V) K) {
	for _, v := range list {
		if v != nil {
			m[key(v)] = v
		}
	}
}
