package spec

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestNotesSayWhenClientsAreHidden(t *testing.T) {
	old := oneHost(t)
	upgraded := commit(t, old, state.UpdateHost{Name: "h1", Level: learnsClients})
	for name, c := range map[string]struct {
		state         *state.State
		first, second int // the containers whose NICs it has
		want          string
	}{
		"NAT":                      {upgraded, 102, 0, ""},
		"NAT and a closed overlay": {upgraded, 102, 103, ""},
		"a closed overlay and NAT": {upgraded, 103, 102, ""},
		"NAT and the LAN":          {upgraded, 102, 101, "may leave through an interface"},
		"the LAN":                  {upgraded, 101, 0, "its network is no overlay"},
		"an old host":              {old, 102, 0, "until all hosts are upgraded"},
	} {
		before := c.state.Container(c.first)
		ct := *before
		ct.Host = "h2"
		ct.Ports = []cluster.PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}}
		if c.second != 0 {
			ct.NICs = c.state.Container(c.second).AllNICs()
		}
		keeps := forwardsTo(c.state, &ct, "h1")[0].Link.IsValid()
		for _, was := range []*cluster.Container{nil, before} {
			note := strings.Join(ClientNotes(c.state, was, &ct), "")
			if !strings.Contains(note, c.want) || keeps != (note == "") || keeps != (c.want == "") {
				t.Errorf("%s: clients keep their address: %t; the note is %q", name, keeps, note)
			}
		}
		if notes := ClientNotes(c.state, &ct, &ct); notes != nil {
			t.Errorf("%s: another change repeats %q", name, notes)
		}
	}
}
