package state

import (
	"encoding/binary"
	"errors"
	"math"
	"net/netip"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/billing"
)

// everyCommand returns non-zero examples of all commands. Their first appearances are in the order of their kinds.
func everyCommand() []Command {
	limits, name := cluster.Limits{RAM: gib}, "web"
	op := cluster.Operation{
		ID: "m", Kind: cluster.OpMigrate, Container: 101, From: "h1", Migration: cluster.Migration{To: "h2"},
		Started: at(1),
	}
	published := []cluster.Container{{
		Spec: cluster.Spec{Template: "deb", Ports: []cluster.PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}}},
	}}
	return []Command{
		InitCluster{Settings: testSettings(), Host: testHost(1)},
		AddHost{Host: testHost(2), TokenID: "t", At: at(1)},
		UpdateHost{
			Name: "h1", Capacity: cluster.Resources{MilliCPU: 1, RAM: 2, Disk: 3}, Labels: map[string]string{"a": "b"},
		},
		SetHostState{Name: "h1", State: cluster.HostCordoned},
		SetVoter{"h1", true},
		RemoveHost{Name: "h1"},
		AddToken{token("t")},
		RevokeToken{"t"},
		PutTemplate{cluster.Template{Name: "deb", Digest: digest("a"), Init: []string{"/init"}, Hosts: []string{"h1"}}},
		AddTemplateCopy{digest("a"), "h1"},
		DropTemplate{Name: "deb"},
		create(101, "h1"),
		SetDesired{101, cluster.WantRunning, true, 7, at(1), true, true, true, true},
		SetContainer{ID: 101, Values: merged(cluster.ValuesOf(limits), cluster.Values{"name": name})},
		ReportContainer{
			101, "h1", math.MaxUint64, cluster.Running, "fine", true, true, true, true, "m", 2, "failed", gib, gib,
			"class", at(1), true, true,
		},
		RemoveContainer{101, "h1", 1},
		BeginMigration{op},
		CommitMigration{"m"},
		AbortMigration{"m", "why", at(2), true, "failed"},
		FinishMigration{
			"m", cluster.MoveResult{DowntimeMS: 1.5, Phases: []cluster.Phase{{Name: "dump", MS: 2}}}, at(2),
		},
		BeginPlan{op},
		StepPlan{Operation: "d", Step: 1, Migration: "m", Status: "done"},
		EndPlan{"d", cluster.OpDone, "", at(2)},
		ReportPreflight{
			101, "h1", 7, cluster.PreflightResult{
				Blockers: []cluster.Blocker{{
					Process: "12 dockerd", Unit: "docker.service", What: "it has a BPF program open", Remedy: "stop it",
					Session: false, Failed: true,
				}}, More: 2,
			},
		},
		SetPolicy{cluster.Policy{Placement: cluster.Pack, RAMPercent: 150, Survive: true}},
		SetHost{
			Name: "h1", Reserve: &cluster.Resources{RAM: gib}, Labels: map[string]string{"rack": "7"},
			Power: &cluster.Power{Method: cluster.PowerWOL, MAC: "02:00:00:00:00:01"},
		},
		BeginTask{
			Operation: cluster.Operation{ID: "t", Kind: cluster.OpSnapshot, Task: &cluster.Task{Snapshot: "a"}},
			IP:        "none",
		},
		EndTask{"t", "why", "trial", 7, []string{"note"}, at(3), "failed", &cluster.MoveResult{From: "h1"}, 9, 9},
		TrashContainer{ID: 101, At: at(3)},
		RestoreContainer{ID: 101, Name: "back"},
		CreateContainers{
			Specs: []cluster.Container{{Spec: cluster.Spec{Template: "deb", Limits: limits}}},
			Items: []NewContainer{{Name: "a", Host: "h1"}, {Waits: true, Why: "full"}}, At: at(2),
		},
		PlaceContainer{ID: 101, Host: "h1", Why: "capacity", At: at(2)},
		SetPlan{Operation: "d", Status: cluster.OpPaused},
		ExtendPlan{
			Operation: "d", Known: 2, Steps: []cluster.Move{{Container: 101}},
			Maintenance: &cluster.Maintenance{Hosts: []string{"h1"}, Stage: cluster.MaintenanceHook},
		},
		SetAutomation{cluster.Automation{Rebalance: true, Imbalance: 10}},
		AddNetwork{cluster.Network{Name: "inner", Kind: cluster.NetworkOverlay, VNI: 100}},
		DropNetwork{"inner"},
		AddPool{"", cluster.AddressPool{Prefix: "fd00::/64", First: "fd00::1", Last: "fd00::ff"}},
		RemoveTemplateCopy{digest("a"), "h1"},
		SetHostState{Name: "h1", State: cluster.HostParking, Settled: true},
		CreateContainers{
			Specs: []cluster.Container{{Spec: cluster.Spec{Template: "deb", Limits: limits}}},
			Items: []NewContainer{{Name: "a", Host: "h1"}}, Parts: []int{1}, At: at(2),
		},
		AddVolume{cluster.Volume{Name: "data", Source: "/srv/data", Host: "h1", MultiWriter: true}},
		DropVolume{"data"},
		SetContainer{ID: 101, Scripts: cluster.Scripts{cluster.ScriptStart: {Text: "true"}}},
		CreateContainers{
			Specs: []cluster.Container{
				{Spec: cluster.Spec{Template: "deb", Limits: limits, Features: cluster.Features{cluster.FeatureTUN}}},
			}, Items: []NewContainer{{Name: "a", Host: "h1"}}, Parts: []int{1}, At: at(2),
		},
		AddNetwork{cluster.Network{Name: "out", Kind: cluster.NetworkRouted}},
		RemoveHost{Name: "h1", Force: true, At: at(2), Lost: true},
		ReleaseVolumes{"data", "serial1"},
		AddVolume{cluster.Volume{Name: "own", Source: "own.1"}},
		SetContainer{ID: 101, Values: cluster.Values{"disabled": false}},
		AddNetwork{cluster.Network{Name: "inner", Kind: cluster.NetworkOverlay, NAT: true}},
		SetContainer{ID: 101, Publish: published[0].Ports},
		CreateContainers{Specs: published, Items: []NewContainer{{Name: "a", Host: "h1"}}, At: at(2)},
		ReportData{ID: 101, Created: at(3), Host: "h1", Volumes: []string{"own.1"}},
		AdoptOrphan{
			Orphan: cluster.Orphan{ID: "web-1", Host: "h1"}, At: at(2), AdoptOptions: cluster.AdoptOptions{Name: "web"},
		},
		TickTrash{},
		ResizeVolume{"own", 1 << 30},
		AssignStandby{ID: 101, Serial: 1, Host: "h2"},
		ReportStandby{ID: 101, Host: "h1", Generation: 1, Serial: 2, Layout: digest("a"), At: at(2)},
		BeginFailover{ID: 101, Host: "h1", Generation: 1, Forced: true, At: at(2)},
		AbortFailover{ID: 101, Host: "h1", Attempt: 1},
		CommitFailover{ID: 101, Host: "h2", Attempt: 1, At: at(3)},
		ReportPowerOff{ID: 101, Attempt: 1},
		ReportCopy{ID: 101, Host: "h2", Generation: 1, Serial: 2, Layout: digest("a"), At: at(3)},
		ReportLag{ID: 101, Host: "h1", Generation: 1, Serial: 2, Layout: digest("a"), Stale: true, Synced: "0 1f.2"},
		BlockFailover{ID: 101, Host: "h2", Attempt: 1, Why: "its disk is full", At: at(3)},
		ReportDiskFault{
			ID: 101, Host: "h1", Generation: 1, Fault: cluster.DiskFault{Reason: "errors", Epoch: 1, LagMS: 2500},
		},
		RequestRotation{},
		BeginRotation{
			Version: 3, CACert: []byte("cert2"), CAKey: []byte("key2"), GossipKey: []byte("fedcba9876543210"),
			At: at(2),
		},
		AdvanceRotation{Version: 4},
		ReportCertificate{
			Host: "h1", Certificate: cluster.HostCertificate{
				CA: "ab", Expires: at(9), Rotations: 1, Phase: cluster.RotationSwitch,
			},
		},
		InstallCertificate{Cert: []byte("cert"), Key: []byte("key")},

		AddUser{cluster.User{Name: "ann", Role: cluster.RoleViewer, Created: at(1)}},
		SetUser{Name: "ann", Role: new(cluster.RoleAdmin), Project: new("")},
		DropUser{"ann"},
		AddAPIToken{cluster.APIToken{ID: "t", User: "ann", Hash: "h", Created: at(1), Expires: at(2)}},
		RevokeAPIToken{"t"},
		AddLoginLink{cluster.APIToken{
			ID: "l", User: "root", Hash: "h", Created: at(1), Expires: at(2),
			Login: cluster.Login{Until: at(3), Host: "h1", Local: true},
		}},
		OpenSession{Link: "l", ID: "s", Hash: "h", At: at(1)},
		SetPassword{User: "ann", Hash: "p", Proof: &Proof{Password: "old"}, Keep: "s"},
		SetTOTP{User: "ann", Seed: "seed", Proof: &Proof{Password: "p", Step: 1}, Keep: "s"},
		LogInWithPassword{session("s2", "ann"), Proof{Password: "p", Step: 2}},
		AddOwnToken{session("own", "ann"), "s2"},
		SetOIDC{cluster.OIDCClient{Issuer: "https://id.example", ClientID: "c"}, new("secret")},
		MapGroup{Mapping: cluster.GroupMapping{Group: "ops", Role: cluster.RoleViewer}},
		oidcLogin("s3", "1", "ann", "ops"),
		DropOIDC{},
		CreateOnce{
			Key:    cluster.IdempotencyKey{User: "ann", Key: "k", At: at(1)},
			Volume: &AddVolume{cluster.Volume{Name: "once", Source: "once.1"}},
		},

		AddProject{cluster.Project{Name: "acme", Quota: cluster.Quota{Containers: 2}, Created: at(1)}},
		SetQuota{Project: "acme", Change: cluster.QuotaChange{RAM: new(gib)}},
		SetQuota{Project: "acme", Rules: &cluster.ProjectRules{
			Firewall: &cluster.Firewall{Out: cluster.Deny}, Networks: map[string]int64{},
			Defaults: cluster.Values{"cpus": cluster.Millicores(500)}, Maxima: cluster.Values{"swap": int64(0)},
		}},
		SuspendProject{"acme", &cluster.Suspension{Since: at(1), Reason: "unpaid"}},
		DropProject{"acme"},
		RecordEvents{
			Host: "h1", Run: "r", Batch: 1,
			Events: []cluster.TimelineEvent{{Time: at(3), Type: cluster.TypeLimitHit, Count: 2}},
		},
		ReportCondition{"h2", cluster.TypeHostDown, "why"},
		addTarget(),
		PutNotificationTarget{cluster.NotificationTarget{Name: "ops", Webhook: &cluster.WebhookSettings{URL: "u"}}},
		ReportDelivery{Name: "ops", Status: cluster.DeliveryStatus{Error: "why"}},
		DropNotificationTarget{"ops"},
		DropBackupTarget{"nas"},
		addBackupSchedule(
			cluster.Schedule{Name: "nightly", EveryMS: 1000, Keep: cluster.Retention{Daily: 7}, Created: at(1)},
		),
		AddSnapshotSchedule{cluster.Schedule{Name: "hourly", EveryMS: 1000, Created: at(1)}},
		DropSnapshotSchedule{"hourly"},
		BeginSnapshotRun{"hourly", at(2)},
		SkipScheduledSnapshot{"hourly", 101, "why", at(2)},
		DropBackupSchedule{"nightly"},
		ReportOverdue{"nightly", at(9)},
		BeginBackup{cluster.Operation{ID: "b", Kind: cluster.OpVerify, Backup: &cluster.BackupJob{ReadData: true}}},
		EndBackup{Operation: "b", Error: "why", At: at(2)},
		SkipBackupItem{Operation: "b", Item: 1, Error: "why", At: at(2)},
		BeginRestore{Manifest: cluster.Manifest{Version: 1}, Options: cluster.RestoreOptions{Name: "web"}},
		FinishRestore{Operation: "r", At: at(2)},
		BeginClusterRestore{Manifest: cluster.Manifest{Version: 1}},
		SetFloating{"inner", []string{"192.0.2.9"}},
		ClaimFloating{"inner", 1, []netip.Addr{netip.MustParseAddr("192.0.2.9")}, "h1", "h2", true},
		ReportUsage{"h1", 7, []billing.Use{{Key: billing.Key{ID: 101, Created: 1}, Month: 2, CPUTime: 3}}},
		ReportNetworkFault{101, "h1", 7, "eth0 is down"},
		ReportSleep{101, "h1", 1, 2, &cluster.Wake{Cause: "a timer", MS: 250}, at(1), "a session", "x86-64-v3", 9},
		ReserveSleep{101, "h1", 1, 1 << 20},
		YieldTurn{"b"},
		ReportRestart{"h1", true},
		ReportHostNetwork{"h1", cluster.NetworkFault{Reason: "vzx7 is missing", Containers: []int{101}}},
		ReportDHCP{101, "h1", at(1), cluster.DHCPLease{NIC: "eth0", Address: "10.77.0.50/24", Expires: at(60)}},
		RaiseLevel{cluster.FirstLevel},
		SetDemands{map[int]cluster.Demand{101: {MilliCPU: 20, RAM: 1 << 25}}},
		addFast("h1"),
		DropStoragePool{Name: "fast", Host: "h1"},
		ReportStorage{Host: "h1", ID: "1", Storage: cluster.HostStorage{Name: "fast", Fault: "not mounted"}},
		ReportDisks{101, at(1), "h2", 1, "m", cluster.DiskRefs{Layer: "nas/1", Volumes: map[string]string{"v": ""}}},
		ReleaseDisk{"nas/1", "h2"},
		OfferMemory{101, "h1", 1, "a-0", "fast/m"},
		WithdrawMemory{101, "h1", 1},
		DropNameless{digest("a")},
		ChangeProject{101, "acme", "inner"},
		MoveVolume{"data", cluster.Operation{ID: "m", From: "h1", Started: at(1)}},
		SettleOperations{"h1", []string{"m"}},
		BeginCloneJob{cluster.Operation{ID: "j", Kind: cluster.OpClones}, CloneJob{Count: 2}},
		EndCloneJob{"j", "why", "failed", "try again", at(1)},
		RewindSchedules{at(1)},
		ReportPending{101, "h1", 1, "why"},
		BeginMount{SetContainer{ID: 101}, cluster.Operation{ID: "o"}},
		ChangePool{"inner", cluster.AddressPool{Prefix: "fd00::/64", First: "fd00::1", Last: "fd00::ff"}},
		BeginClones{Source: 101, Snapshot: "s", Items: []NewClone{{"o", "copy", "h2", "why"}}, At: at(1)},
		Reassign{101, "h1", 1, "h2", true, at(1)},
	}
}

// firstGroupedKind is the kind from which commands are numbered in groups of ten by topic, with gaps.
const firstGroupedKind = 60

func TestEncodeDecode(t *testing.T) {
	seen := map[Kind]bool{}
	for _, c := range everyCommand() {
		if kind, want := kindOf(c), Kind(len(seen)+1); !seen[kind] && kind < firstGroupedKind && kind != want {
			t.Errorf("%T has number %d, want %d: numbers in the log must never change", c, kind, want)
		}
		seen[kindOf(c)] = true
		b, err := Encode(c)
		if err != nil {
			t.Fatalf("%T: %v", c, err)
		}
		got, err := Decode(b)
		if err != nil {
			t.Fatalf("%T: %v", c, err)
		}
		if !reflect.DeepEqual(got, c) {
			t.Errorf("%T came back as\n%+v, was\n%+v", c, got, c)
		}
	}
	if len(seen) != len(commands) {
		t.Errorf("everyCommand covers %d of %d commands", len(seen), len(commands))
	}
}

// Every stored field needs an explicit JSON name, so that renaming it in Go cannot change a stored format.
func TestStoredFieldsHaveJSONTags(t *testing.T) {
	validName := regexp.MustCompile(`^([a-z][a-z0-9_]*|-)$`)
	seen := map[reflect.Type]bool{reflect.TypeFor[time.Time](): true, reflect.TypeFor[netip.Addr](): true}
	seen[reflect.TypeFor[cluster.Values]()] = true // it has the fields of a Spec
	var check func(reflect.Type)
	check = func(typ reflect.Type) {
		if seen[typ] {
			return
		}
		seen[typ] = true
		switch typ.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
			check(typ.Elem())
		case reflect.Interface:
			t.Errorf("%s is an interface and cannot be decoded", typ)
		case reflect.Struct:
			for i := range typ.NumField() {
				field := typ.Field(i)
				name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
				inlined := field.Anonymous && field.Type.Kind() == reflect.Struct
				if !inlined && !validName.MatchString(name) {
					t.Errorf("%s.%s needs a snake_case JSON tag", typ, field.Name)
				}
				check(field.Type)
			}
		}
	}
	for _, r := range commands {
		check(r.typ)
	}
	check(reflect.TypeFor[snapshot]())
	check(reflect.TypeFor[cluster.OwnerRecord]())
}

func TestDecodeBadInput(t *testing.T) {
	entry := func(k Kind, body string) []byte {
		return append(binary.BigEndian.AppendUint16(nil, uint16(k)), body...)
	}
	for name, tc := range map[string]struct {
		entry []byte
		kind  error
	}{
		"empty":       {nil, cluster.ErrInvalid},
		"one byte":    {[]byte{1}, cluster.ErrInvalid},
		"newer":       {entry(999, "{}"), cluster.ErrNewer},
		"new field":   {entry(kindOf(SetVoter{}), `{"name":"h1","weight":2}`), cluster.ErrNewer},
		"new setting": {entry(kindOf(SetContainer{}), `{"values":{"novelty":0}}`), cluster.ErrNewer},
		"no JSON":     {entry(kindOf(SetVoter{}), "what"), nil},
		"no body":     {entry(kindOf(SetVoter{}), ""), nil},
	} {
		c, err := Decode(tc.entry)
		if err == nil || c != nil || (tc.kind != nil && !errors.Is(err, tc.kind)) {
			t.Errorf("%s: decoded to %v, %v", name, c, err)
		}
	}
}

func FuzzDecode(f *testing.F) {
	for _, c := range everyCommand() {
		b, err := Encode(c)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	s := must(f, must(f, NewState(), threeHosts()...), create(101, "h1"), begin("m", 101, "h1", "h2", 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := Decode(b)
		if err != nil {
			return
		}
		before := dump(t, s)
		next, _, err := s.Apply(c)
		if after := dump(t, s); before != after {
			t.Errorf("%T changed the old state", c)
		}
		if err != nil && next != s {
			t.Errorf("%T failed (%v) and returned another state", c, err)
		}
		checkInvariants(t, next)
	})
}
