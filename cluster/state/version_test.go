package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestCopyIsDeletedOnlyWithAProof(t *testing.T) {
	s := must(t, NewState(), append(threeHosts(), protected()...)...)
	s = must(t, s, ReportData{ID: 101, Host: "h1", Created: s.Container(101).Created})
	with := func(v cluster.Version, role cluster.CopyRole) cluster.Stamp {
		st := s.ContainerStamp(s.Container(101))
		st.Version, st.Role = v, role
		return st
	}
	old := cluster.Version("").Branch(1)
	own := with(old.Next(), cluster.StandbyCopy)
	faulty := must(t, s, ReportDiskFault{
		ID: 101, Host: "h1", Generation: 1, Fault: cluster.DiskFault{Reason: "errors", Epoch: 1},
	})
	for name, c := range map[string]struct {
		held cluster.Stamp
		want cluster.Disposition
	}{
		"a newer copy":       {s.Vouch("h1", own, with(old.Next().Next(), "")), cluster.DeleteData},
		"an older copy":      {s.Vouch("h1", own, with(old, "")), cluster.OrphanData},
		"a diverged copy":    {s.Vouch("h1", own, with(old.Branch(2), "")), cluster.OrphanData},
		"no copy":            {s.Vouch("h1", own, cluster.Stamp{}), cluster.OrphanData},
		"no answer":          {cluster.Stamp{}, cluster.AwaitProof},
		"not from the owner": {s.Vouch("h3", own, with(old.Next(), "")), cluster.AwaitProof},
		"on a failed disk":   {faulty.Vouch("h1", own, with(old.Next(), "")), cluster.AwaitProof},
	} {
		if got := s.Judge("h2", own).Given(own, c.held); got.Disposition != c.want {
			t.Errorf("%s: the ruling is %+v, want %s", name, got, c.want)
		}
	}
}
