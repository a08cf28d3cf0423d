package backup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestChooseBackups(t *testing.T) {
	var all []cluster.Backup
	add := func(id, name string, ctid int) cluster.Backup {
		b := cluster.Backup{
			ID: id, Kind: cluster.BackupOfContainer, Cluster: "c", Name: name, Container: ctid,
			Time: time.Unix(int64(len(all)), 0),
		}
		if name == "" {
			b.Kind = cluster.BackupOfCluster
		}
		all = append(all, b)
		return b
	}
	web, renamed := add("web1", "web", 101), add("old1", "old", 102)
	renamed.Name = "new"
	add("gone1", "gone", 103)
	add("predecessor", "db", 104)
	m := &cluster.Manifest{Backup: add("state1", "", 0), Cluster: &cluster.ClusterManifest{
		Containers: []cluster.Backup{web, renamed, {Name: "db", Container: 105}, {Name: "mail", Container: 106}},
	}}
	add("web2", "web", 101)
	add("foreign", "web", 101)
	all[len(all)-1].Cluster = "other"
	add("replaced", "mail", 107)
	add("young1", "young", 108)
	add("state2", "", 0)
	add("web3", "web", 101)

	got := ""
	items, notes := chooseBackups(m, all)
	if len(notes) != 1 || !strings.Contains(notes[0], "mail (106) is left out") {
		t.Errorf("the notes are %q", notes)
	}
	for _, item := range items {
		got += fmt.Sprintf("%s=%s%s ", item.Name, item.Backup, item.Status)
	}
	if want := "web=web2 new=old1 db=failed mail=replaced young=young1 "; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if id, err := newestState("nas", all, minute(0)); id != "state2" || err != nil {
		t.Errorf("the newest state is %q: %v", id, err)
	}
	all = append(all, cluster.Backup{Kind: cluster.BackupOfCluster, Cluster: "new"})
	if _, err := newestState("nas", all, minute(0)); api.CodeOf(err) != api.CodeUsage {
		t.Errorf("with the states of two clusters: %v", err)
	}
}

func TestRestoredContainerGetsTheBackupOfItsPredecessor(t *testing.T) {
	backup := func(id, project string, at int64) cluster.Backup {
		return cluster.Backup{
			ID: id, Kind: cluster.BackupOfContainer, Cluster: "c", Project: project, Name: "web", Container: 101,
			Time: time.Unix(at, 0),
		}
	}
	good, bad, late, own := backup("good", "", 1), backup("bad", "", 2), backup("late", "", 9), backup("own", "", 3)
	own.Container, own.Origin = 102, good.Lineage()
	restored, lost := own, good
	restored.ID, restored.RestoredFrom, lost.Cluster = "", "good", "lost"
	state := cluster.Backup{Kind: cluster.BackupOfCluster, Cluster: "c", Time: time.Unix(5, 0)}
	m := &cluster.Manifest{Backup: state, Cluster: &cluster.ClusterManifest{Containers: []cluster.Backup{restored}}}
	next := state
	next.Time = time.Unix(8, 0)
	for name, c := range map[string]struct {
		all  []cluster.Backup
		want string
	}{
		"its source":         {[]cluster.Backup{good, bad, state}, "good 102"},
		"of another cluster": {[]cluster.Backup{lost, state}, "good 102"},
		"source deleted":     {[]cluster.Backup{backup("old", "", 0), bad, state, next, late}, "bad 102"},
		"its own":            {[]cluster.Backup{good, own, state}, "own 0"},
		"another project":    {[]cluster.Backup{backup("good", "rival", 1), state}, "failed 0"},
	} {
		items, notes := chooseBackups(m, c.all)
		if got := fmt.Sprintf("%s%s %d", items[0].Backup, items[0].Status, items[0].Container); got != c.want ||
			(len(notes) > 0) != (items[0].Container != 0) {
			t.Errorf("%s: got %s with %q, want %s", name, got, notes, c.want)
		}
	}
}

func TestMovedContainerReturnsToItsNewProject(t *testing.T) {
	before := cluster.Backup{
		ID: "old", Kind: cluster.BackupOfContainer, Cluster: "c", Project: "a", Name: "web", Container: 101,
		Time: time.Unix(1, 0),
	}
	moved := before
	moved.Project = "b"
	saved := cluster.Backup{Kind: cluster.BackupOfCluster, Cluster: "c", Time: time.Unix(5, 0)}
	m := &cluster.Manifest{Backup: saved, Cluster: &cluster.ClusterManifest{Containers: []cluster.Backup{moved}}}
	items, notes := chooseBackups(m, []cluster.Backup{before, saved})
	own := &cluster.Manifest{
		Backup: before, Container: &cluster.Container{ID: 101, Project: "a"}, Template: &cluster.Template{Project: "a"},
	}
	adaptToItem(own, items[0])
	if own.Container.Key() != "b/web" || own.Backup.Project != "b" || !own.Template.Nameless || len(notes) != 1 {
		t.Errorf("it returns as %s with the template %+v and the notes %q", own.Container.Key(), own.Template, notes)
	}
}

func TestFilesNeedTrustToReachTheHosts(t *testing.T) {
	for name, m := range map[string]cluster.Manifest{
		"script": {Container: &cluster.Container{Scripts: cluster.Scripts{cluster.ScriptMount: {Text: "true"}}}},
		"directory": {
			Container: &cluster.Container{Spec: cluster.Spec{Mounts: []cluster.Mount{{Source: "/srv", Path: "/mnt"}}}},
		},
		"device": {Container: &cluster.Container{Spec: cluster.Spec{Features: cluster.Features{"/dev/sda"}}}},
		"network": {
			Container: &cluster.Container{Spec: cluster.Spec{Network: "lan"}},
			Networks:  []cluster.Network{{Name: "lan"}},
		},
		"volume": {
			Container: &cluster.Container{
				Spec: cluster.Spec{Mounts: []cluster.Mount{{Volume: "v", Source: "v.1", Path: "/mnt"}}},
			}, Volumes: []cluster.Volume{{Name: "v", Source: "/srv"}},
		},
	} {
		begin := &state.BeginRestore{Operation: newOperation(cluster.OpRestore, cluster.BackupJob{}), Manifest: m}
		if err := checkTrust(state.NewState(), begin); api.CodeOf(err) != api.CodeDenied {
			t.Errorf("%s: got %v", name, err)
		}
		if begin.Options.Trust = true; checkTrust(state.NewState(), begin) != nil {
			t.Errorf("%s is refused despite trust", name)
		}
	}
}

func TestBackupsWithAFutureDateDoNotCountAsTheNewest(t *testing.T) {
	now := minute(10)
	backup := func(id string, ctid int, at time.Time) cluster.Backup {
		b := cluster.Backup{ID: id, Kind: cluster.BackupOfContainer, Name: fmt.Sprint(ctid), Container: ctid, Time: at}
		if ctid == 0 {
			b.Kind = cluster.BackupOfCluster
		}
		return b
	}
	all := []cluster.Backup{
		backup("state", 0, minute(1)), backup("right", 101, minute(2)),
		backup("wrong", 101, minute(0).Add(year)), backup("wrong-state", 0, minute(1).Add(year)),
		backup("only", 102, minute(2).Add(year)),
	}
	if id, err := newestState("nas", all, now); err == nil || !strings.Contains(err.Error(), "future date") {
		t.Errorf("the newest state is %q: %v", id, err)
	}

	m := &cluster.Manifest{
		Backup: all[0], Cluster: &cluster.ClusterManifest{Containers: []cluster.Backup{all[1], all[4]}},
	}
	all, notes := demoteMisdated(m, all, now)
	items, _ := chooseBackups(m, all)
	if items[0].Backup != "right" || items[1].Backup != "only" || len(notes) != 1 {
		t.Errorf("the items are %+v, and the notes %q", items, notes)
	}
}
