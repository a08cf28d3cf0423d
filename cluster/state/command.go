package state

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/vzcluster/vzcluster/cluster"
)

// Command is one change to the replicated State. commandTypes lists all commands.
type Command interface {
	// apply modifies s, which is not yet shared. The caller discards s after an error.
	apply(s *State) (result any, err error)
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
	Container *cluster.Container
	Err       error
}

// FreesSpace reports whether a command frees disk space, or reports on or finishes work in progress, or revokes access.
// Only such commands are accepted while the only voter's disk is full.
func FreesSpace(c Command) bool {
	switch c := c.(type) {
	case TrashContainer, RemoveContainer, DropTemplate, RemoveTemplateCopy, DropVolume, ReportContainer,
		ReportPreflight, AddTemplateCopy, UpdateHost, ReportUsage,
		BeginMigration, CommitMigration, AbortMigration, FinishMigration, EndTask, StepPlan, EndPlan,
		EndBackup, FinishRestore, SkipBackupItem, ReportData, ReportDiskFault, TickTrash, RevokeAPIToken, DropUser,
		ReportCertificate, AdvanceRotation, SetPassword, DropOIDC, ReportDelivery, DropNotificationTarget,
		ClaimFloating, ReportDHCP, DropSnapshotSchedule, SkipScheduledSnapshot, ReportRestart, ReportHostNetwork,
		ReportStorage, ReportDisks, ReleaseDisk, WithdrawMemory, SettleOperations, EndCloneJob:
		return true
	case SetDesired:
		return c.Desired == cluster.WantStopped || c.Desired == cluster.WantDestroyed
	case MapGroup:
		return c.Delete
	case SuspendProject:
		return c.Suspension != nil
	case BeginTask:
		return c.Operation.Kind == cluster.OpDropSnapshot
	}
	return false
}

// Kind is a command's number in the log.
type Kind uint16

// commandTypes assigns each command its kind. To add a command, append it with the next number; never reuse or change
// a number. A new command or field needs a feature level; see cluster.LevelOf.
var commandTypes = map[Kind]reflect.Type{
	1:  reflect.TypeFor[InitCluster](),
	2:  reflect.TypeFor[AddHost](),
	3:  reflect.TypeFor[UpdateHost](),
	4:  reflect.TypeFor[SetHostState](),
	5:  reflect.TypeFor[SetVoter](),
	6:  reflect.TypeFor[RemoveHost](),
	7:  reflect.TypeFor[AddToken](),
	8:  reflect.TypeFor[RevokeToken](),
	9:  reflect.TypeFor[PutTemplate](),
	10: reflect.TypeFor[AddTemplateCopy](),
	11: reflect.TypeFor[DropTemplate](),
	12: reflect.TypeFor[CreateContainer](),
	13: reflect.TypeFor[SetDesired](),
	14: reflect.TypeFor[SetContainer](),
	15: reflect.TypeFor[ReportContainer](),
	16: reflect.TypeFor[RemoveContainer](),
	17: reflect.TypeFor[BeginMigration](),
	18: reflect.TypeFor[CommitMigration](),
	19: reflect.TypeFor[AbortMigration](),
	20: reflect.TypeFor[FinishMigration](),
	21: reflect.TypeFor[BeginPlan](),
	22: reflect.TypeFor[StepPlan](),
	23: reflect.TypeFor[EndPlan](),
	24: reflect.TypeFor[ReportPreflight](),
	25: reflect.TypeFor[SetPolicy](),
	26: reflect.TypeFor[SetHost](),
	27: reflect.TypeFor[BeginTask](),
	28: reflect.TypeFor[EndTask](),
	29: reflect.TypeFor[TrashContainer](),
	30: reflect.TypeFor[RestoreContainer](),
	31: reflect.TypeFor[CreateContainers](),
	32: reflect.TypeFor[PlaceContainer](),
	33: reflect.TypeFor[SetPlan](),
	34: reflect.TypeFor[ExtendPlan](),
	35: reflect.TypeFor[SetAutomation](),
	36: reflect.TypeFor[AddNetwork](),
	37: reflect.TypeFor[DropNetwork](),
	38: reflect.TypeFor[AddPool](),
	39: reflect.TypeFor[RemoveTemplateCopy](),
	40: reflect.TypeFor[AddVolume](),
	41: reflect.TypeFor[DropVolume](),
	42: reflect.TypeFor[ReleaseVolumes](),
	43: reflect.TypeFor[ReportData](),
	44: reflect.TypeFor[AdoptOrphan](),
	45: reflect.TypeFor[TickTrash](),
	46: reflect.TypeFor[ResizeVolume](),
	47: reflect.TypeFor[AssignStandby](),
	48: reflect.TypeFor[ReportStandby](),
	49: reflect.TypeFor[BeginFailover](),
	50: reflect.TypeFor[AbortFailover](),
	51: reflect.TypeFor[CommitFailover](),
	52: reflect.TypeFor[ReportPowerOff](),
	53: reflect.TypeFor[ReportCopy](),
	54: reflect.TypeFor[ReportLag](),
	55: reflect.TypeFor[BlockFailover](),
	56: reflect.TypeFor[ReportDiskFault](),
	60: reflect.TypeFor[AddUser](),
	61: reflect.TypeFor[SetUser](),
	62: reflect.TypeFor[DropUser](),
	63: reflect.TypeFor[AddAPIToken](),
	64: reflect.TypeFor[RevokeAPIToken](),

	70: reflect.TypeFor[AddProject](),
	71: reflect.TypeFor[SetQuota](),
	72: reflect.TypeFor[DropProject](),
	80: reflect.TypeFor[RecordEvents](),
	81: reflect.TypeFor[ReportCondition](),

	90:  reflect.TypeFor[RequestRotation](),
	91:  reflect.TypeFor[BeginRotation](),
	92:  reflect.TypeFor[AdvanceRotation](),
	93:  reflect.TypeFor[ReportCertificate](),
	94:  reflect.TypeFor[InstallCertificate](),
	109: reflect.TypeFor[CreateOnce](),
	110: reflect.TypeFor[AddLoginLink](),
	111: reflect.TypeFor[OpenSession](),

	155: reflect.TypeFor[SetPassword](),
	156: reflect.TypeFor[SetTOTP](),
	157: reflect.TypeFor[LogInWithPassword](),
	158: reflect.TypeFor[AddOwnToken](),
	159: reflect.TypeFor[SetOIDC](),
	160: reflect.TypeFor[DropOIDC](),
	161: reflect.TypeFor[MapGroup](),
	162: reflect.TypeFor[LogInWithOIDC](),

	120: reflect.TypeFor[AddBackupTarget](),
	121: reflect.TypeFor[DropBackupTarget](),
	122: reflect.TypeFor[AddBackupSchedule](),
	123: reflect.TypeFor[DropBackupSchedule](),
	124: reflect.TypeFor[ReportOverdue](),
	125: reflect.TypeFor[BeginBackup](),
	126: reflect.TypeFor[EndBackup](),
	127: reflect.TypeFor[SkipBackupItem](),
	128: reflect.TypeFor[BeginRestore](),
	129: reflect.TypeFor[FinishRestore](),
	130: reflect.TypeFor[BeginClusterRestore](),

	131: reflect.TypeFor[AddSnapshotSchedule](),
	132: reflect.TypeFor[DropSnapshotSchedule](),
	133: reflect.TypeFor[BeginSnapshotRun](),
	134: reflect.TypeFor[SkipScheduledSnapshot](),

	140: reflect.TypeFor[SetFloating](),
	141: reflect.TypeFor[ClaimFloating](),

	145: reflect.TypeFor[ReportNetworkFault](),
	147: reflect.TypeFor[ReportDHCP](),
	148: reflect.TypeFor[ReportSleep](),
	149: reflect.TypeFor[ReportHostNetwork](),

	270: reflect.TypeFor[ReserveSleep](),
	271: reflect.TypeFor[YieldTurn](),

	195: reflect.TypeFor[ReportRestart](),

	150: reflect.TypeFor[PutNotificationTarget](),
	151: reflect.TypeFor[DropNotificationTarget](),
	152: reflect.TypeFor[ReportDelivery](),

	165: reflect.TypeFor[SuspendProject](),

	170: reflect.TypeFor[ReportUsage](),

	180: reflect.TypeFor[RaiseLevel](),

	200: reflect.TypeFor[SetDemands](),

	210: reflect.TypeFor[AddStoragePool](),
	211: reflect.TypeFor[DropStoragePool](),
	212: reflect.TypeFor[ReportStorage](),
	213: reflect.TypeFor[ReportDisks](),
	214: reflect.TypeFor[ReleaseDisk](),
	215: reflect.TypeFor[Reassign](),
	216: reflect.TypeFor[OfferMemory](),
	217: reflect.TypeFor[WithdrawMemory](),
	218: reflect.TypeFor[BeginClones](),
	219: reflect.TypeFor[DropNameless](),

	222: reflect.TypeFor[ChangeProject](),
	223: reflect.TypeFor[MoveVolume](),

	280: reflect.TypeFor[SettleOperations](),
	281: reflect.TypeFor[BeginCloneJob](),
	282: reflect.TypeFor[EndCloneJob](),
}

// kindOf returns a command's kind, or 0 if it is missing from commandTypes.
func kindOf(c Command) Kind {
	want := reflect.Indirect(reflect.ValueOf(c)).Type()
	for kind, t := range commandTypes {
		if t == want {
			return kind
		}
	}
	return 0
}

// Encode returns the log entry for a command: its kind in two bytes, then JSON.
func Encode(c Command) ([]byte, error) {
	kind := kindOf(c)
	if kind == 0 {
		return nil, fmt.Errorf("cannot encode %T: it is missing from commandTypes", c)
	}
	body, err := json.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("failed to encode command %d: %w", kind, err)
	}
	return append(binary.BigEndian.AppendUint16(nil, uint16(kind)), body...), nil
}

// Decode parses a log entry. An unknown kind or field is ErrNewer. A replica must then stop, because its State would
// diverge.
func Decode(entry []byte) (Command, error) {
	if len(entry) < 2 {
		return nil, cluster.Refuse(cluster.ErrInvalid, "a log entry of %d bytes is too short for a command", len(entry))
	}
	kind := Kind(binary.BigEndian.Uint16(entry))
	body := entry[2:]
	t, known := commandTypes[kind]
	if !known {
		return nil, cluster.Refuse(cluster.ErrNewer,
			"command %d is not known to this version; upgrade this host's agent", kind)
	}
	c := reflect.New(t)
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	if err := d.Decode(c.Interface()); cluster.IsUnknownField(err) {
		return nil, cluster.Refuse(cluster.ErrNewer,
			"command %d has a field that is not known to this version (%v); upgrade this host's agent", kind, err)
	} else if err != nil {
		return nil, fmt.Errorf("failed to decode command %d: %w", kind, err)
	}
	return c.Elem().Interface().(Command), nil
}
