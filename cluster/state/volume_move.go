package state

import (
	"errors"

	"github.com/vzcluster/vzcluster/cluster"
)

// misplacedVolume is the refusal of a container that is not on the host of a managed volume which nothing else uses.
type misplacedVolume struct {
	error
	volume *cluster.Volume
	to     string
}

func (m misplacedVolume) Unwrap() error { return m.error }

// PlanVolumeMoves returns the moves of unused volumes that a request needs, each without its operation's ID and start.
// Try is a dry run of the request, and the error is what it returns after those moves.
func (s *State) PlanVolumeMoves(try func(*State) error) (moves []MoveVolume, _ error) {
	for {
		err := try(s)
		var m misplacedVolume
		if !errors.As(err, &m) || len(moves) == cluster.MaxMounts {
			return moves, err
		}
		move := MoveVolume{Name: m.volume.Key()}
		move.Operation.From = m.volume.Host
		move.Operation.To = m.to
		moves = append(moves, move)

		scratch := *s
		scratch.moveVolume(m.volume, m.to)
		scratch.writes = nil
		s = &scratch
	}
}

// MoveVolume begins to move an unused managed volume from Operation.From to Operation.To, and returns the *Operation.
//
// Data moves only in the migration of a container. So the volume gets a container without files, which is in the trash
// and already destroyed: its host deletes it when the migration has ended, with either outcome. No quota counts it.
type MoveVolume struct {
	Name      string            `json:"name" since:"3"`
	Operation cluster.Operation `json:"operation" since:"3"`
}

// Since implements cluster.Leveled.
func (MoveVolume) Since() cluster.Level { return 3 }

func (c MoveVolume) apply(s *State) (any, error) {
	v := s.volumes[c.Name]
	if v == nil {
		return nil, errNoVolume(c.Name)
	}
	op := c.Operation
	if !v.Managed() || v.Host != op.From || s.volumeUser(v, 0, false) != nil {
		return nil, cluster.Refuse(cluster.ErrConflict, "volume %s has just been mounted or moved; try again", v.Name)
	}

	const smallestDisk = 16 << 20
	t := cluster.ImportedTemplate(cluster.ImportedOther)
	ct := cluster.Container{Project: v.Project, Spec: cluster.Spec{
		Name: "volume-move-" + op.ID, Text: "temporary, for the move of volume " + v.Name, Storage: v.Storage,
		Limits: cluster.Limits{RAM: cluster.MinRAM, Disk: smallestDisk},
		Mounts: []cluster.Mount{{Volume: v.Name, Path: "/volume", ReadOnly: true}},
	}}
	ct.Digest = t.Digest
	ct.Created = op.Started
	if s.TemplateOf(&ct, t.Digest) == nil {
		t.Project = ct.Project
		put(s, &s.replaced, replacedKey(&t), &t)
	}
	if err := s.create(&ct, noAddress, true); err != nil { // without a host, because that one may be drained or full
		return nil, err
	}
	placed := ct
	placed.Host = v.Host
	placed.State = cluster.Stopped
	placed.Trashed = op.Started
	s.putContainer(&placed)

	op.Container = ct.ID
	op.Generation = ct.Generation
	op.Mode = cluster.ModeOffline
	op.Why = "a container on " + op.To + " needs volume " + v.Name
	begun, err := BeginMigration{Operation: op}.apply(s)
	if err != nil {
		return nil, err
	}
	destroyed := *s.Container(ct.ID)
	destroyed.Desired = cluster.WantDestroyed
	s.putContainer(&destroyed)
	return begun, nil
}
