package state

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func parsedPorts(t *testing.T, words string) (all []cluster.PublishedPort) {
	t.Helper()
	for word := range strings.FieldsSeq(words) {
		p, err := cluster.ParsePublishedPort(word)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	return all
}

func TestRangesAndAutomaticPorts(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	for i, granted := range []cluster.HostPorts{"1000-1027", "30001-30009"} {
		s = must(t, s, AddProject{Project: cluster.Project{
			Name: fmt.Sprint("p", i), Ports: granted,
			ProjectRules: cluster.ProjectRules{Networks: map[string]int64{"default": 0}},
		}})
	}
	for i, project := range []string{"", "", "p0", "p0"} {
		c := create(101+i, "h1")
		c.Container.Project = project
		s = must(t, s, c)
	}
	for _, step := range []struct {
		id                 int
		unpublish, publish string
		want               string // the ports afterwards, or a part of the error
	}{
		{101, "", "auto:22 auto:22", "[30000:22]"},
		{101, "", "auto:22/udp auto:80", "[30000:22 30000:22/udp 30010:80]"}, // it skips the grant of p1
		{102, "", "auto:5-6/udp 30012:1/udp", "[30012:1/udp 30013-30014:5-6/udp]"},
		{101, "", "30014-30020/udp", "port 30014/udp is already published for"},
		{101, "", "20-25", "the hosts use port 22"},
		{102, "30013/udp", "", "has 30013-30014/udp published"},
		{102, "30013-30014/udp auto:1/udp", "", "[]"},
		{101, "auto:23", "", "auto:23 is not published"},
		{103, "", "auto:1-2", "[1024-1025:1-2]"},
		{101, "", "1024:1", "is already published for p0/"},
		{104, "", "auto:1-3", "above 1023 are free in 1000-1027"},
	} {
		next, _, err := s.Apply(SetContainer{
			ID: step.id, Unpublish: parsedPorts(t, step.unpublish), Publish: parsedPorts(t, step.publish),
		})
		got := fmt.Sprint(err)
		if err == nil {
			s = next
			got = fmt.Sprint(s.Container(step.id).Ports)
		}
		if !strings.Contains(got, step.want) {
			t.Errorf("%+v: %s", step, got)
		}
	}

	s = must(t, s, TrashContainer{ID: 103, At: at(4)},
		SetContainer{ID: 104, Publish: parsedPorts(t, "auto:1-2 auto:3")})
	if got := fmt.Sprint(s.Container(104).Ports); got != "[1026-1027:1-2 1024:3]" {
		t.Errorf("the ports of the trash must be the last choice, but it has %s", got)
	}
}
