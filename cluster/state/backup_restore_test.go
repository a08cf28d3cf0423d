package state

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestRestoreKeepsALateDisable(t *testing.T) {
	s, m := withWeb(t)
	s = must(t, s, beginRestore("r", m, cluster.RestoreOptions{Host: "h1", Replace: true}),
		SetDesired{ID: 101, Desired: cluster.WantStopped},
		SetContainer{ID: 101, Values: cluster.Values{"disabled": true}},
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Stopped}, EndTask{Operation: "r"},
		FinishRestore{Operation: "r", At: at(12)})
	if c := s.Find("acme/web"); c.ID == 101 || !c.Disabled || c.Desired != cluster.WantStopped {
		t.Errorf("web is %+v", c)
	}
}

func TestRestoreDoesNotUndoALateRevocation(t *testing.T) {
	s, _ := withWeb(t)
	s = must(t, s, SetContainer{ID: 101, Features: map[string]bool{cluster.FeatureNesting: true}})
	m := *s.Backups().Manifest(&cluster.Operation{Container: 101, Backup: &cluster.BackupJob{}}, at(9))
	s = must(t, s, beginRestore("r", m, cluster.RestoreOptions{Host: "h1", Replace: true}))
	slower := s.Container(101).Limits
	slower.NetOut = 1 << 20
	for name, change := range map[string]SetContainer{
		"feature":  {Features: map[string]bool{cluster.FeatureNesting: false}},
		"limit":    {Values: cluster.ValuesOf(slower)},
		"rules":    {Values: cluster.ValuesOf(cluster.Rules{Priority: -1})},
		"network":  {NICDel: []string{"eth1"}},
		"mount":    {MountAdd: []cluster.Mount{{Source: "/mnt", Path: "/mnt", Shared: true}}},
		"firewall": {Values: cluster.Values{"firewall": &cluster.Firewall{In: cluster.Deny}}},
		"script":   {Scripts: cluster.Scripts{cluster.ScriptMount: {Text: "#!/bin/sh\ntrue"}}},
		"":         {Labels: map[string]string{"a": "b"}, Values: cluster.Values{"description": "a description"}},
	} {
		change.ID = 101
		s := must(t, s, change, EndTask{Operation: "r"}, FinishRestore{Operation: "r", At: at(12)})
		if failed := strings.Contains(s.Operation("r").Error, "during the restore"); failed != (name != "") ||
			failed != (s.Find("acme/web").ID == 101) {
			t.Errorf("%q: the operation is %+v", name, s.Operation("r"))
		}
	}
}

func TestAnOriginalIsReplacedOnlyOnce(t *testing.T) {
	s, m := withWeb(t)
	s = must(t, s, SetQuota{
		Project: "acme", Change: cluster.QuotaChange{Containers: new(int64(0)), Addresses: new(int64(0))},
	},
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Stopped})
	inPlace, rename := cluster.RestoreOptions{Host: "h2", Replace: true},
		SetContainer{ID: 101, Values: cluster.Values{"name": "web2"}}
	checked := beginRestore("r2", m, inPlace)
	checked.Base = 101
	refuses(t, must(t, s, rename), checked, cluster.ErrConflict)
	if checked.Original(must(t, s, rename, TrashContainer{ID: 101, At: at(9)})) != nil {
		t.Error("a container in the trash with another name is the original")
	}
	s = must(t, s, beginRestore("r", m, inPlace))
	for _, name := range []string{"web2", s.Container(102).Name} {
		refuses(t, must(t, s, rename),
			beginRestore("r2", m, cluster.RestoreOptions{Host: "h3", Name: name, Replace: true}), cluster.ErrLocked)
	}
	s = must(t, s, EndTask{Operation: "r"}, FinishRestore{Operation: "r", At: at(12)},
		SetContainer{ID: 102, Values: cluster.Values{"name": "web3"}})
	if checked.Original(s) != nil {
		t.Error("a replaced container is the original again")
	}
	refuses(t, s, RestoreContainer{ID: 101}, cluster.ErrConflict)
	if must(t, s, RestoreContainer{ID: 101, Replaced: true}).Container(101).Replaced {
		t.Error("the mark stays outside the trash")
	}
}

func TestRestoreDoesNotStartATwin(t *testing.T) {
	s, m := withWeb(t)
	s = must(t, s, SetQuota{
		Project: "acme", Change: cluster.QuotaChange{Containers: new(int64(0)), Addresses: new(int64(0))},
	}, SetContainer{ID: 101, Values: cluster.Values{"name": "web2"}})
	for start, want := range map[*bool]cluster.Desired{nil: cluster.WantStopped, new(true): cluster.WantRunning} {
		s := must(t, s, beginRestore("r", m, cluster.RestoreOptions{Host: "h2", Start: start}), EndTask{Operation: "r"},
			FinishRestore{Operation: "r", At: at(12)})
		if notes := fmt.Sprint(s.Operation("r").Backup.Notes); s.Find("acme/web").Desired != want ||
			strings.Contains(notes, "still exists") != (start == nil) {
			t.Errorf("want %s, got %s with %s", want, s.Find("acme/web").Desired, notes)
		}
	}
}

func TestRestoreKeepsTheStandbyOfADeadHost(t *testing.T) {
	s := must(t, NewState(), slices.Concat(threeHosts(), protected(), []Command{
		addTarget(), ReportStandby{ID: 101, Host: "h1", Generation: 1, Serial: 1, Layout: digest("a")},
	})...)
	m := *s.Backups().Manifest(&cluster.Operation{Container: 101, Backup: &cluster.BackupJob{}}, at(9))
	s = must(t, s, beginRestore("r", m, cluster.RestoreOptions{Host: "h3", Replace: true}), EndTask{Operation: "r"},
		FinishRestore{Operation: "r", At: at(12), Unreachable: true})
	if !s.Container(101).HA.Ready || !strings.Contains(s.Operation("r").Error, "vzcluster failover") {
		t.Errorf("the operation is %+v", s.Operation("r"))
	}
}

func TestRetentionTellsContainersApart(t *testing.T) {
	s, m := withWeb(t)
	s = must(t, s, beginRestore("r", m, cluster.RestoreOptions{Host: "h1", Replace: true}))
	restored := s.Backups().describe(s.Container(102))
	restored.Name = "web"
	unrelated, otherProject := m.Backup, m.Backup
	unrelated.Created, otherProject.ProjectCreated = at(50), at(50)
	for name, c := range map[string]struct {
		newer   cluster.Backup
		expired int
	}{"restored": {restored, 1}, "unrelated": {unrelated, 0}, "other project": {otherProject, 0}} {
		old := m.Backup
		old.ID, old.Schedule, c.newer.ID, c.newer.Schedule, c.newer.Time = "old", "s", "new", "s", at(60)
		p := cluster.BackupSchedule{Schedule: cluster.Schedule{Name: "s", Keep: cluster.Retention{Last: 1}}}
		if got := p.Expired(old.Cluster, []cluster.Backup{old, c.newer}); len(got) != c.expired {
			t.Errorf("%s: %v expire", name, got)
		}
	}
}

func TestSecondRestoreReportsAnotherAddress(t *testing.T) {
	s, m := withWeb(t)
	s = must(t, s, SetQuota{
		Project: "acme", Change: cluster.QuotaChange{Containers: new(int64(0)), Addresses: new(int64(0))},
	},
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Stopped},
		beginRestore("r", m, cluster.RestoreOptions{Host: "h2", Replace: true}), EndTask{Operation: "r"},
		FinishRestore{Operation: "r", At: at(12)},
		TrashContainer{ID: 102, At: at(13)}, beginRestore("r2", m, cluster.RestoreOptions{Host: "h3"}),
		EndTask{Operation: "r2"}, FinishRestore{Operation: "r2", At: at(14)})
	if notes := fmt.Sprint(s.Operation("r2").Backup.Notes); !strings.Contains(notes, "its addresses are") ||
		strings.Contains(notes, "replaced container") {
		t.Errorf("the notes are %s", notes)
	}
}

func tidyRestore(m cluster.Manifest) BeginRestore {
	begin := beginRestore("r", m, cluster.RestoreOptions{Host: "h2"})
	begin.Tidy = true
	return begin
}

func TestRestoreGrantsNoMissingNetwork(t *testing.T) {
	_, m := withWeb(t)
	m.Projects[0].Networks = map[string]int64{cluster.DefaultNetwork: 3, "acme/inner": 2, "absent": 0}
	s := must(t, NewState(), append(threeHosts(), addTarget())...)
	s = must(t, s, tidyRestore(m))
	if got := fmt.Sprint(s.Project("acme").Networks); got != "map[acme/inner:2 default:3]" {
		t.Errorf("the project has the grants %s", got)
	}
	notes := fmt.Sprint(s.Operation("r").Backup.Notes)
	if !strings.Contains(notes, "project acme was created") || !strings.Contains(notes, "network absent") {
		t.Errorf("the notes are %s", notes)
	}
}

func TestFailedRestoreRemovesOnlyWhatItCreated(t *testing.T) {
	_, m := withWeb(t)
	for _, existed := range []bool{false, true} {
		s := must(t, NewState(), append(threeHosts(), addTarget())...)
		if existed {
			s = must(t, s, addProject("acme", cluster.Quota{}))
		}
		s = must(t, s, tidyRestore(m),
			EndBackup{Operation: "r", Error: "truncated", At: at(12)})
		s = must(t, s, RemoveContainer{ID: 101, Host: "h2", Generation: s.Container(101).Generation})
		if exists := s.Project("acme") != nil; exists != existed || s.Network("acme/inner") != nil {
			t.Errorf("existed %t: left are %+v and %+v", existed, s.Project("acme"), s.Network("acme/inner"))
		}
	}
}

func TestBackupFindsItsContainerByIdentity(t *testing.T) {
	s, m := withWeb(t)
	s = must(t, s, SetQuota{Project: "acme", Change: cluster.QuotaChange{Containers: new(int64(0))}})
	want := func(what string, s *State, id int) {
		t.Helper()
		got := 0
		if c := s.Backups().ContainerOf(m.Backup); c != nil {
			got = c.ID
		}
		if got != id {
			t.Errorf("after %s, the backup is of container %d, want %d", what, got, id)
		}
	}
	rename := func(id int) Command { return SetContainer{ID: id, Values: cluster.Values{"name": "www"}} }
	other := createIn("acme", 110, "web", func(*cluster.Container) {})
	other.IP = noAddress
	want("a rename", must(t, s, rename(101), other), 101)
	want("a destroy", must(t, s, TrashContainer{ID: 101, At: at(9)}, other), 0)

	s = must(t, s, beginRestore("r", m, cluster.RestoreOptions{Host: "h2", Replace: true}), EndTask{Operation: "r"},
		FinishRestore{Operation: "r", At: at(12), Unreachable: true})
	want("a restore in place and a rename", must(t, s, rename(102), other), 102)
}

// inFullProject returns withWeb's state without free disk quota, and a restore in place that discards the original.
func inFullProject(t *testing.T) (*State, BeginRestore) {
	s, m := withWeb(t)
	begin := beginRestore("r", m, cluster.RestoreOptions{Host: "h1", Replace: true})
	s = must(t, s, diskQuotaOfAcme(s.Usage("acme").Disk))
	refuses(t, s, begin, cluster.ErrQuota)
	begin.Discard = true
	return s, begin
}

func TestRestoreInPlaceInAFullProject(t *testing.T) {
	s, begin := inFullProject(t)
	want, usage := identityOf(s, 101), s.Usage("acme")
	s = must(t, s, begin, EndTask{Operation: "r"})
	if got := identityOf(s, 101); got != want || s.Volume("acme/data").Source != "data.1" {
		t.Fatalf("before the data is complete, the original is %s", got)
	}
	finish := FinishRestore{Operation: "r", At: at(12)}
	s = must(t, s, finish)
	refuses(t, s, RestoreContainer{ID: 101, Name: "old", Replaced: true}, cluster.ErrConflict)
	s = must(t, s, ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Stopped}, finish)
	refuses(t, s, SetContainer{ID: 102, MountAdd: []cluster.Mount{{Volume: "data-replaced-r", Path: "/old"}}},
		cluster.ErrConflict)
	s = must(t, s, RemoveContainer{101, "h1", 1})
	if got := identityOf(s, 102); got != want || s.Usage("acme") != usage {
		t.Errorf("got %s and %+v, want %s and %+v", got, s.Usage("acme"), want, usage)
	}
}

func TestRestoreInPlaceCannotGrowAFullProject(t *testing.T) {
	s, begin := inFullProject(t)
	destroyed := must(t, s, begin, EndTask{Operation: "r"}, SetDesired{ID: 101, Desired: cluster.WantDestroyed},
		RemoveContainer{101, "h1", 1}, FinishRestore{Operation: "r", At: at(12)})
	if op := destroyed.Operation("r"); op.Status != cluster.OpFailed || len(destroyed.Volumes()) != 1 {
		t.Errorf("with the old volume left behind, the restore is %s", op.Status)
	}

	larger := *begin.Manifest.Container
	larger.Limits.Disk += gib
	begin.Manifest.Container = &larger
	refuses(t, s, begin, cluster.ErrQuota)
}

func TestRestoreSparesAnOriginalThatIsWantedAgain(t *testing.T) {
	trash := TrashContainer{ID: 101, At: at(10)}
	set := func(key string, value any) []Command {
		return []Command{SetContainer{ID: 101, Values: cluster.Values{key: value}}}
	}
	for name, c := range map[string]struct {
		before, during []Command
		fails          bool
	}{
		"a destroy":   {nil, []Command{trash}, false},
		"an undelete": {[]Command{trash}, []Command{RestoreContainer{ID: 101}}, true},
		"a rename":    {nil, set("name", "keep"), true},
		"no --rm":     {set("rm", true), set("rm", false), true},
		"more time":   {set("expires", cluster.MomentOf(at(50))), set("expires", cluster.MomentOf(at(59))), true},
	} {
		s, m := withWeb(t)
		begin := beginRestore("r", m, cluster.RestoreOptions{Host: "h2", Replace: true})
		begin.Guarded = true
		s = must(t, s, SetQuota{Project: "acme", Change: cluster.QuotaChange{Containers: new(int64(2))}})
		s = must(t, s, c.before...)
		s = must(t, must(t, s, begin), c.during...)
		s = must(t, s, EndTask{Operation: "r"}, FinishRestore{Operation: "r", At: at(12)})
		failed := s.Operation("r").Status == cluster.OpFailed
		if failed != c.fails || failed == s.Container(101).InTrash() {
			t.Errorf("after %s, the restore is %s", name, s.Operation("r").Status)
		}
	}
}

func TestRestoreNeedsTheVolumeOfASuspendedOriginal(t *testing.T) {
	s, _ := withWeb(t)
	s = must(t, s, SetDesired{ID: 101, Desired: cluster.WantSuspended})
	o := s.Container(101)
	plan := &cluster.RestorePlan{Original: 101, OriginalCreated: o.Created, Grants: grantsOf(o), OriginalUse: useOf(o)}
	if err := CheckOriginal(plan, s); err != nil {
		t.Error(err)
	}
	plan.Later = map[int]cluster.Mount{0: o.Mounts[0]}
	if err := CheckOriginal(plan, s); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("the restored container would lack its volume: %v", err)
	}
}
