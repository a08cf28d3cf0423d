package recovery

import (
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
)

func at(term, index uint64) cluster.LogPosition { return cluster.LogPosition{Term: term, Index: index} }

// host returns the report of a host whose log ends at last, in a cluster with the voters a, b and c.
func host(name string, last cluster.LogPosition, mark raftstore.Mark) report {
	return report{
		Name: name, Key: name, Log: raftstore.Summary{Last: last, Mark: mark, Voters: []string{"a", "b", "c"}},
	}
}

func TestJudgeEpoch(t *testing.T) {
	now := time.Unix(1e9, 0)
	own := cluster.Epoch{Number: 1, ID: "own", Created: now}
	for name, c := range map[string]struct {
		heard cluster.Epoch
		want  verdict
	}{
		"the same":                   {own, stay},
		"an older one":               {cluster.Epoch{}, stay},
		"a newer one with this host": {cluster.Epoch{Number: 2, Founder: "b", Kept: []string{"a", "b"}}, follow},
		"a newer one without it":     {cluster.Epoch{Number: 2, Founder: "b", Kept: []string{"b"}}, fence},
		"an earlier rival": {
			cluster.Epoch{Number: 1, ID: "x", Created: now.Add(-time.Hour), Founder: "b"}, fence,
		},
		"a later rival": {
			cluster.Epoch{Number: 1, ID: "x", Created: now.Add(time.Hour), Founder: "b"}, stay,
		},
		"of a removed host":          {cluster.Epoch{Number: 2, Founder: "gone", Base: at(2, 10)}, stay},
		"of a host that joined late": {cluster.Epoch{Number: 2, Founder: "new", Base: at(2, 90)}, fence},
	} {
		self := host("a", at(2, 50), raftstore.Mark{})
		self.Epoch = own
		if got := judgeEpoch(self, []string{"a", "b"}, c.heard); got != c.want {
			t.Errorf("%s: got verdict %d, want %d", name, got, c.want)
		}
	}
}

func TestElectionAndNewestLog(t *testing.T) {
	none, knew := raftstore.Mark{}, raftstore.Mark{Last: at(2, 50), Committed: at(2, 50)}
	for name, c := range map[string]struct {
		survivors []report
		elects    bool
		newest    string
	}{
		"one voter":                {[]report{host("a", at(2, 50), knew)}, false, "a"},
		"a voter and a non-voter":  {[]report{host("a", at(2, 40), none), host("d", at(2, 50), knew)}, false, "d"},
		"two voters":               {[]report{host("a", at(2, 40), none), host("b", at(2, 50), knew)}, true, "b"},
		"an intact and a lost log": {[]report{host("a", at(0, 0), knew), host("b", at(2, 50), knew)}, true, "b"},
		"two restored logs":        {[]report{host("a", at(2, 40), knew), host("b", at(2, 40), knew)}, false, "a"},
		"an outdated later term":   {[]report{host("a", at(3, 41), knew), host("b", at(2, 50), knew)}, false, "b"},
		"an uncommitted suffix":    {[]report{host("d", at(2, 70), knew), host("a", at(3, 51), knew)}, false, "a"},
	} {
		if got := canElect(c.survivors); got != c.elects {
			t.Errorf("%s: canElect is %v", name, got)
		}
		if got := newestLog(c.survivors).Name; got != c.newest {
			t.Errorf("%s: the newest log is that of %s, want %s", name, got, c.newest)
		}
		for _, r := range c.survivors {
			if start := startAfter(c.survivors); !precedes(r.Log.Mark, cluster.Epoch{Start: start}) ||
				!r.Log.Last.Before(start) {
				t.Errorf("%s: the epoch starts at %v, within the log of %s", name, start, r.Name)
			}
		}
	}
}
