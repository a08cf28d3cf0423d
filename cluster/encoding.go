package cluster

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
)

// Kind is a command's number in the log. Numbers are only ever appended, never reused.
type Kind uint16

// Ignorable marks a kind that an older version may skip without its State going wrong.
const Ignorable Kind = 1 << 15

// The kinds of command.
const (
	kindInitCluster      Kind = 1
	kindAddHost          Kind = 2
	kindUpdateHost       Kind = 3
	kindSetHostState     Kind = 4
	kindSetVoter         Kind = 5
	kindRemoveHost       Kind = 6
	kindAddToken         Kind = 7
	kindRevokeToken      Kind = 8
	kindPutTemplate      Kind = 9
	kindTemplateOn       Kind = 10
	kindDropTemplate     Kind = 11
	kindCreateContainer  Kind = 12
	kindSetDesired       Kind = 13
	kindSetContainer     Kind = 14
	kindReportContainer  Kind = 15
	kindRemoveContainer  Kind = 16
	kindBeginMigration   Kind = 17
	kindCommitMigration  Kind = 18
	kindAbortMigration   Kind = 19
	kindFinishMigration  Kind = 20
	kindBeginPlan        Kind = 21
	kindStepPlan         Kind = 22
	kindEndPlan          Kind = 23
	kindReportVerdict    Kind = 24 | Ignorable // an older version plans as if nothing was known
	kindSetPolicy        Kind = 25
	kindSetHost          Kind = 26
	kindBeginTask        Kind = 27
	kindEndTask          Kind = 28
	kindTrashContainer   Kind = 29
	kindRestoreContainer Kind = 30
	kindCreateMany       Kind = 31
	kindPlaceContainer   Kind = 32
	kindSetPlan          Kind = 33
	kindExtendPlan       Kind = 34
	kindSetAutomation    Kind = 35
	kindAddNetwork       Kind = 36
	kindDropNetwork      Kind = 37
	kindAddPool          Kind = 38
	kindTemplateOff      Kind = 39
	kindSettledHostState Kind = 40
	kindCreateParts      Kind = 41
	kindAddVolume        Kind = 42
	kindDropVolume       Kind = 43
	kindSetMore          Kind = 44
	kindCreateFeatures   Kind = 45
	kindAddRouted        Kind = 46
	kindLoseHost         Kind = 47
	kindReleaseVolumes   Kind = 48
	kindAddMoving        Kind = 49
	kindSetDisabled      Kind = 50
	kindAddTranslated    Kind = 51
	kindCreatePublished  Kind = 52
	kindSetPublished     Kind = 53
	kindCreateEntered    Kind = 54
	kindReportData       Kind = 55
	kindAdoptOrphan      Kind = 56
	kindTickTrash        Kind = 57
	kindResizeVolume     Kind = 58
)

// ignored stands for a command that this version does not know and may skip.
type ignored struct{ kind Kind }

func (c ignored) Kind() Kind              { return c.kind }
func (ignored) apply(*State) (any, error) { return nil, nil }
func (InitCluster) Kind() Kind            { return kindInitCluster }
func (AddHost) Kind() Kind                { return kindAddHost }
func (UpdateHost) Kind() Kind             { return kindUpdateHost }
func (SetVoter) Kind() Kind               { return kindSetVoter }
func (AddToken) Kind() Kind               { return kindAddToken }
func (RevokeToken) Kind() Kind            { return kindRevokeToken }
func (PutTemplate) Kind() Kind            { return kindPutTemplate }
func (TemplateOn) Kind() Kind             { return kindTemplateOn }
func (TemplateOff) Kind() Kind            { return kindTemplateOff }
func (DropTemplate) Kind() Kind           { return kindDropTemplate }
func (CreateContainer) Kind() Kind        { return kindCreateContainer }
func (SetDesired) Kind() Kind             { return kindSetDesired }
func (ReportContainer) Kind() Kind        { return kindReportContainer }
func (RemoveContainer) Kind() Kind        { return kindRemoveContainer }
func (BeginMigration) Kind() Kind         { return kindBeginMigration }
func (CommitMigration) Kind() Kind        { return kindCommitMigration }
func (AbortMigration) Kind() Kind         { return kindAbortMigration }
func (FinishMigration) Kind() Kind        { return kindFinishMigration }
func (BeginPlan) Kind() Kind              { return kindBeginPlan }
func (StepPlan) Kind() Kind               { return kindStepPlan }
func (EndPlan) Kind() Kind                { return kindEndPlan }
func (ReportVerdict) Kind() Kind          { return kindReportVerdict }
func (SetPolicy) Kind() Kind              { return kindSetPolicy }
func (SetHost) Kind() Kind                { return kindSetHost }
func (BeginTask) Kind() Kind              { return kindBeginTask }
func (EndTask) Kind() Kind                { return kindEndTask }
func (TrashContainer) Kind() Kind         { return kindTrashContainer }
func (RestoreContainer) Kind() Kind       { return kindRestoreContainer }
func (PlaceContainer) Kind() Kind         { return kindPlaceContainer }
func (SetPlan) Kind() Kind                { return kindSetPlan }
func (ExtendPlan) Kind() Kind             { return kindExtendPlan }
func (SetAutomation) Kind() Kind          { return kindSetAutomation }
func (DropNetwork) Kind() Kind            { return kindDropNetwork }
func (AddPool) Kind() Kind                { return kindAddPool }
func (DropVolume) Kind() Kind             { return kindDropVolume }
func (ReleaseVolumes) Kind() Kind         { return kindReleaseVolumes }
func (ReportData) Kind() Kind             { return kindReportData }
func (AdoptOrphan) Kind() Kind            { return kindAdoptOrphan }
func (ResizeVolume) Kind() Kind           { return kindResizeVolume }
func (TickTrash) Kind() Kind              { return kindTickTrash }

// Kind is another one when volumes are kept: an older version would give them to others.
func (c RemoveHost) Kind() Kind {
	if c.Lost {
		return kindLoseHost
	}
	return kindRemoveHost
}

// Kind is another one when a migration counts: an older version must stop rather than not ask about it.
func (c SetHostState) Kind() Kind {
	if c.Settled {
		return kindSettledHostState
	}
	return kindSetHostState
}

// Kind is another one for a batch with parts: an older version would make a part of which something is wrong by halves. And for
// one with features, which it would forget, or with published ports, which it would refuse where they are free by now.
func (c CreateContainers) Kind() Kind {
	switch {
	case slices.ContainsFunc(c.Specs, func(ct Container) bool { return len(ct.Ports) > 0 }):
		return kindCreateEntered
	case slices.ContainsFunc(c.Specs, func(ct Container) bool { return len(ct.Features) > 0 }):
		return kindCreateFeatures
	case len(c.Parts) > 0:
		return kindCreateParts
	}
	return kindCreateMany
}

// Kind is another one for what an older version would leave out, and for ports, which it would refuse where they are free by now.
func (c SetContainer) Kind() Kind {
	if len(c.Publish) > 0 {
		return kindSetPublished
	}
	if c.Disabled != nil {
		return kindSetDisabled
	}
	if len(c.Features)+len(c.MountDel)+len(c.MountAdd)+len(c.Scripts) > 0 {
		return kindSetMore
	}
	return kindSetContainer
}

// Kind is another one for a routed network, which an older version would refuse with all containers in it, and for one whose
// hosts are gateways, as an older version would not be.
func (c AddNetwork) Kind() Kind {
	switch {
	case c.Network.Kind == NetworkRouted:
		return kindAddRouted
	case c.Network.NAT:
		return kindAddTranslated
	}
	return kindAddNetwork
}

// Kind is another one for a volume that moves with its container: an older version would refuse it, and leave it behind.
func (c AddVolume) Kind() Kind {
	if c.Volume.Moves() {
		return kindAddMoving
	}
	return kindAddVolume
}

// former is an entry that would be written with another kind today. Its verdict is that of then: ports led only into the default
// network, and what was in the trash kept its own.
type former struct {
	Command
	kind Kind
}

func (c former) Kind() Kind                   { return c.kind }
func (c former) MarshalJSON() ([]byte, error) { return json.Marshal(c.Command) }

func (c former) apply(s *State) (any, error) {
	s.former = true
	defer func() { s.former = false }()
	return c.Command.apply(s)
}

// Encode writes a command as a log entry: its kind in two bytes, then JSON.
func Encode(c Command) ([]byte, error) {
	body, err := json.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("encode command %d: %w", c.Kind(), err)
	}
	return append(binary.BigEndian.AppendUint16(nil, uint16(c.Kind())), body...), nil
}

// Decode reads a log entry. A kind that is not known is ErrNewer, unless it may be ignored: then the command changes
// nothing. After ErrNewer the replica must stop: its State would differ from the others'.
func Decode(entry []byte) (Command, error) {
	if len(entry) < 2 {
		return nil, Refuse(ErrInvalid, "a log entry of %d bytes is no command", len(entry))
	}
	kind, body := Kind(binary.BigEndian.Uint16(entry)), entry[2:]
	decode := decoder(kind)
	switch {
	case decode != nil:
		c, err := decode(body)
		if err != nil {
			return nil, fmt.Errorf("decode command %d: %w", kind, err)
		}
		if c.Kind() != kind {
			return former{c, kind}, nil
		}
		return c, nil
	case kind&Ignorable != 0:
		return ignored{kind}, nil
	}
	return nil, Refuse(ErrNewer, "command %d is not known to this version; upgrade this host's agent", kind)
}

func decodeAs[C Command](body []byte) (Command, error) {
	var c C
	err := json.Unmarshal(body, &c)
	return c, err
}

// decoder returns what reads the JSON of a kind, nil for a kind that is not known.
func decoder(k Kind) func([]byte) (Command, error) {
	return map[Kind]func([]byte) (Command, error){
		kindInitCluster:      decodeAs[InitCluster],
		kindAddHost:          decodeAs[AddHost],
		kindUpdateHost:       decodeAs[UpdateHost],
		kindSetHostState:     decodeAs[SetHostState],
		kindSetVoter:         decodeAs[SetVoter],
		kindRemoveHost:       decodeAs[RemoveHost],
		kindAddToken:         decodeAs[AddToken],
		kindRevokeToken:      decodeAs[RevokeToken],
		kindPutTemplate:      decodeAs[PutTemplate],
		kindTemplateOn:       decodeAs[TemplateOn],
		kindDropTemplate:     decodeAs[DropTemplate],
		kindCreateContainer:  decodeAs[CreateContainer],
		kindSetDesired:       decodeAs[SetDesired],
		kindSetContainer:     decodeAs[SetContainer],
		kindReportContainer:  decodeAs[ReportContainer],
		kindRemoveContainer:  decodeAs[RemoveContainer],
		kindBeginMigration:   decodeAs[BeginMigration],
		kindCommitMigration:  decodeAs[CommitMigration],
		kindAbortMigration:   decodeAs[AbortMigration],
		kindFinishMigration:  decodeAs[FinishMigration],
		kindBeginPlan:        decodeAs[BeginPlan],
		kindStepPlan:         decodeAs[StepPlan],
		kindEndPlan:          decodeAs[EndPlan],
		kindReportVerdict:    decodeAs[ReportVerdict],
		kindSetPolicy:        decodeAs[SetPolicy],
		kindSetHost:          decodeAs[SetHost],
		kindBeginTask:        decodeAs[BeginTask],
		kindEndTask:          decodeAs[EndTask],
		kindTrashContainer:   decodeAs[TrashContainer],
		kindRestoreContainer: decodeAs[RestoreContainer],
		kindCreateMany:       decodeAs[CreateContainers],
		kindPlaceContainer:   decodeAs[PlaceContainer],
		kindSetPlan:          decodeAs[SetPlan],
		kindExtendPlan:       decodeAs[ExtendPlan],
		kindSetAutomation:    decodeAs[SetAutomation],
		kindAddNetwork:       decodeAs[AddNetwork],
		kindDropNetwork:      decodeAs[DropNetwork],
		kindAddPool:          decodeAs[AddPool],
		kindAddVolume:        decodeAs[AddVolume],
		kindDropVolume:       decodeAs[DropVolume],
		kindTemplateOff:      decodeAs[TemplateOff],
		kindSettledHostState: decodeAs[SetHostState],
		kindCreateParts:      decodeAs[CreateContainers],
		kindSetMore:          decodeAs[SetContainer],
		kindCreateFeatures:   decodeAs[CreateContainers],
		kindCreatePublished:  decodeAs[CreateContainers],
		kindSetPublished:     decodeAs[SetContainer],
		kindCreateEntered:    decodeAs[CreateContainers],
		kindAddRouted:        decodeAs[AddNetwork],
		kindLoseHost:         decodeAs[RemoveHost],
		kindReleaseVolumes:   decodeAs[ReleaseVolumes],
		kindAddMoving:        decodeAs[AddVolume],
		kindSetDisabled:      decodeAs[SetContainer],
		kindAddTranslated:    decodeAs[AddNetwork],
		kindReportData:       decodeAs[ReportData],
		kindAdoptOrphan:      decodeAs[AdoptOrphan],
		kindResizeVolume:     decodeAs[ResizeVolume],
		kindTickTrash:        decodeAs[TickTrash],
	}[k]
}
