package state

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/vzcluster/vzcluster/cluster"
)

// Command is one change to the replicated State. Each has a row in commands.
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

// Kind is a command's number in the log.
type Kind uint16

// commands has one row for each command. To add a command, append it with the next number; never reuse or change a
// number. A new command or field needs a feature level; see cluster.LevelOf.
var commands = map[Kind]row{
	1:  command[InitCluster](),
	2:  command[AddHost](),
	3:  command[UpdateHost](FreesSpace, sentBy[cluster.Host](namedHost)),
	4:  command[SetHostState](),
	5:  command[SetVoter](),
	6:  command[RemoveHost](Awaited),
	7:  command[AddToken](),
	8:  command[RevokeToken](),
	9:  command[PutTemplate](RaisesLevel, sentBy[cluster.Template](onlyHolder)),
	10: command[AddTemplateCopy](FreesSpace, sentBy[cluster.Template](itsHost)),
	11: command[DropTemplate](FreesSpace),
	12: command[CreateContainer](),
	13: command[SetDesired](Awaited, when(func(c SetDesired) bool {
		return c.Desired == cluster.WantStopped || c.Desired == cluster.WantDestroyed
	}, FreesSpace)),
	14: command[SetContainer](Awaited, when(func(c SetContainer) bool { return c.Rollback }, recordsFact)),
	15: command[ReportContainer](FreesSpace, recordsFact, sentBy[cluster.Container](itsHost)),
	16: command[RemoveContainer](FreesSpace, sentBy[struct{}](itsHost)),
	17: command[BeginMigration](FreesSpace, Awaited),
	18: command[CommitMigration](FreesSpace, sentBy[cluster.Container](itsParty)),
	19: command[AbortMigration](FreesSpace, Awaited, sentBy[cluster.Operation](itsParty)),
	20: command[FinishMigration](FreesSpace, sentBy[cluster.Operation](itsParty)),
	21: command[BeginPlan](when(func(c BeginPlan) bool { return c.Operation.Kind == cluster.OpDrain }, FreesSpace)),
	22: command[StepPlan](FreesSpace),
	23: command[EndPlan](FreesSpace),
	24: command[ReportPreflight](FreesSpace, sentBy[cluster.Container](itsHost)),
	25: command[SetPolicy](),
	26: command[SetHost](),
	27: command[BeginTask](Awaited, when(func(c BeginTask) bool {
		return c.Operation.Kind == cluster.OpDropSnapshot || c.Operation.Kind == cluster.OpMoveStorage
	}, FreesSpace)),
	28: command[EndTask](FreesSpace, recordsFact, sentBy[cluster.Operation](itsParty)),
	29: command[TrashContainer](FreesSpace, Awaited),
	30: command[RestoreContainer](Awaited),
	31: command[CreateContainers](Awaited),
	32: command[PlaceContainer](),
	33: command[SetPlan](FreesSpace),
	34: command[ExtendPlan](FreesSpace),
	35: command[SetAutomation](),
	36: command[AddNetwork](Awaited),
	37: command[DropNetwork](Awaited),
	38: command[AddPool](Awaited),
	39: command[RemoveTemplateCopy](FreesSpace, sentBy[struct{}](itsHost)),
	40: command[AddVolume](Awaited),
	41: command[DropVolume](FreesSpace, Awaited),
	42: command[ReleaseVolumes](Awaited),
	43: command[ReportData](FreesSpace, sentBy[struct{}](itsHost)),
	44: command[AdoptOrphan](Awaited),
	45: command[TickTrash](FreesSpace),
	46: command[ResizeVolume](Awaited),
	47: command[AssignStandby](Awaited),
	48: command[ReportStandby](sentBy[cluster.Container](itsHost)),
	49: command[BeginFailover](Awaited),
	50: command[AbortFailover](Awaited, sentBy[cluster.Container](itsHost)),
	51: command[CommitFailover](Awaited, sentBy[cluster.Container](itsHost)),
	52: command[ReportPowerOff](Awaited),
	53: command[ReportCopy](Awaited, sentBy[cluster.Container](itsHost)),
	54: command[ReportLag](sentBy[cluster.Container](itsHost)),
	55: command[BlockFailover](Awaited, sentBy[cluster.Container](itsHost)),
	56: command[ReportDiskFault](FreesSpace, Awaited, sentBy[cluster.Container](itsHost)),
	60: command[AddUser](),
	61: command[SetUser](Awaited),
	62: command[DropUser](FreesSpace, Awaited),
	63: command[AddAPIToken](Awaited),
	64: command[RevokeAPIToken](FreesSpace, Awaited),

	70: command[AddProject](),
	71: command[SetQuota](Awaited),
	72: command[DropProject](),
	80: command[RecordEvents](sentBy[struct{}](itsHost)),
	81: command[ReportCondition](),

	90:  command[RequestRotation](),
	91:  command[BeginRotation](Awaited),
	92:  command[AdvanceRotation](FreesSpace, Awaited),
	93:  command[ReportCertificate](FreesSpace, sentBy[struct{}](itsHost)),
	94:  command[InstallCertificate](Awaited),
	109: command[CreateOnce](),
	110: command[AddLoginLink](Awaited),
	111: command[OpenSession](Awaited),

	155: command[SetPassword](FreesSpace, Awaited),
	156: command[SetTOTP](Awaited),
	157: command[LogInWithPassword](Awaited),
	158: command[AddOwnToken](Awaited),
	159: command[SetOIDC](Awaited),
	160: command[DropOIDC](FreesSpace, Awaited),
	161: command[MapGroup](Awaited, when(func(c MapGroup) bool { return c.Delete }, FreesSpace)),
	162: command[LogInWithOIDC](Awaited),

	120: command[AddBackupTarget](Awaited),
	121: command[DropBackupTarget](),
	122: command[AddBackupSchedule](),
	123: command[DropBackupSchedule](),
	124: command[ReportOverdue](),
	125: command[BeginBackup](Awaited,
		when(func(c BeginBackup) bool { return c.Operation.Kind == cluster.OpPrune }, FreesSpace)),
	126: command[EndBackup](FreesSpace, Awaited, recordsFact, sentBy[cluster.Operation](itsParty)),
	127: command[SkipBackupItem](FreesSpace),
	128: command[BeginRestore](Awaited, recordsFact), // it checks the usage that the finished restore will have
	129: command[FinishRestore](FreesSpace, Awaited, recordsFact),
	130: command[BeginClusterRestore](recordsFact), // a project may have been above its quota

	131: command[AddSnapshotSchedule](),
	132: command[DropSnapshotSchedule](FreesSpace),
	133: command[BeginSnapshotRun](),
	134: command[SkipScheduledSnapshot](FreesSpace),

	140: command[SetFloating](Awaited),
	141: command[ClaimFloating](FreesSpace, Awaited, sentBy[cluster.Floating](itsHost)),

	145: command[ReportNetworkFault](sentBy[cluster.Container](itsHost)),
	147: command[ReportDHCP](FreesSpace, Awaited, sentBy[struct{}](itsHost)),
	148: command[ReportSleep](sentBy[cluster.Container](itsHost),
		when(func(c ReportSleep) bool { return c.Bytes > 0 }, recordsFact)),
	149: command[ReportHostNetwork](FreesSpace, sentBy[struct{}](itsHost)),

	270: command[ReserveSleep](RaisesLevel, sentBy[struct{}](itsHost)),
	271: command[YieldTurn](),

	195: command[ReportRestart](FreesSpace, Awaited, sentBy[struct{}](itsHost)),

	150: command[PutNotificationTarget](Awaited),
	151: command[DropNotificationTarget](FreesSpace, Awaited),
	152: command[ReportDelivery](FreesSpace),

	165: command[SuspendProject](Awaited, recordsFact,
		when(func(c SuspendProject) bool { return c.Suspension != nil }, FreesSpace)),

	170: command[ReportUsage](FreesSpace, sentBy[struct{}](itsHost)),

	180: command[RaiseLevel](),

	200: command[SetDemands](),

	210: command[AddStoragePool](Awaited),
	211: command[DropStoragePool](Awaited),
	212: command[ReportStorage](FreesSpace, sentBy[struct{}](itsHost)),
	213: command[ReportDisks](FreesSpace, sentBy[struct{}](itsHost)),
	214: command[ReleaseDisk](FreesSpace, sentBy[struct{}](anyHost)), // every host can delete any disk anyway
	215: command[Reassign](),
	216: command[OfferMemory](sentBy[struct{}](itsHost)),
	217: command[WithdrawMemory](FreesSpace, sentBy[struct{}](itsHost)),
	218: command[BeginClones](Awaited),
	219: command[DropNameless](FreesSpace),

	222: command[ChangeProject](Awaited),
	223: command[MoveVolume](Awaited, recordsFact), // its container gets no files

	280: command[SettleOperations](FreesSpace, sentBy[struct{}](itsHost)),
	281: command[BeginCloneJob](),
	282: command[EndCloneJob](FreesSpace, Awaited, recordsFact),
	283: command[RewindSchedules](recordsFact),
	284: command[ChangePool](Awaited, recordsFact), // a network that is no longer granted is renumbered too
	285: command[ReportPending](sentBy[struct{}](itsHost)),
	286: command[BeginMount](Awaited, when(func(c BeginMount) bool { return c.Set.Rollback }, recordsFact)),
}

// kinds finds the kind of a command by its type.
var kinds = func() map[reflect.Type]Kind {
	kinds := map[reflect.Type]Kind{}
	for kind, r := range commands {
		kinds[r.typ] = kind
	}
	return kinds
}()

// kindOf returns a command's kind, or 0 if it has no row.
func kindOf(c Command) Kind { return kinds[reflect.Indirect(reflect.ValueOf(c)).Type()] }

// Encode returns the log entry for a command: its kind in two bytes, then JSON.
func Encode(c Command) ([]byte, error) {
	kind := kindOf(c)
	if kind == 0 {
		return nil, fmt.Errorf("cannot encode %T: it has no row in commands", c)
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
	r, known := commands[kind]
	if !known {
		return nil, cluster.Refuse(cluster.ErrNewer,
			"command %d is not known to this version; upgrade this host's agent", kind)
	}
	c := reflect.New(r.typ)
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
