package spec

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestNotesSayWhenClientsAreHidden(t *testing.T) {
	s := oneHost(t)
	for name, c := range map[string]struct {
		first, second int // the containers whose NICs it has
		want          string
	}{
		"NAT":                      {102, 0, ""},
		"NAT and a closed overlay": {102, 103, ""},
		"a closed overlay and NAT": {103, 102, ""},
		"NAT and the LAN":          {102, 101, "may leave through an interface"},
		"the LAN":                  {101, 0, "its network is no overlay"},
	} {
		before := s.Container(c.first)
		ct := *before
		ct.Host = "h2"
		ct.Ports = []cluster.PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}}
		if c.second != 0 {
			ct.NICs = s.Container(c.second).AllNICs()
		}
		keeps := forwardsTo(s, &ct, "h1")[0].Link.IsValid()
		for _, was := range []*cluster.Container{nil, before} {
			note := strings.Join(ClientNotes(s, was, &ct), "")
			if !strings.Contains(note, c.want) || keeps != (note == "") || keeps != (c.want == "") {
				t.Errorf("%s: clients keep their address: %t; the note is %q", name, keeps, note)
			}
		}
		if notes := ClientNotes(s, &ct, &ct); notes != nil {
			t.Errorf("%s: another change repeats %q", name, notes)
		}
	}
}
