package view

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestTableOnATerminal(t *testing.T) {
	v := View{
		Header: []string{"NAME", "ADDRESS", "TEMPLATE"}, Optional: []string{"TEMPLATE"},
		Rows: [][]string{{"web", "10.0.0.1,fd00::1", "debian-12"}},
	}
	for width, want := range map[int]string{
		0:  "NAME  ADDRESS           TEMPLATE\nweb   10.0.0.1,fd00::1  debian-12\n",
		26: "NAME  ADDRESS    TEMPLATE\nweb   10.0.0.1,  debian-12\n      fd00::1\n",
		22: "NAME  ADDRESS\nweb   10.0.0.1,fd00::1\n",
		13: "NAME  ADDRESS\nweb   10.0.0.\n      1,\n      fd00::1\n",
	} {
		if got := v.Render(Layout{Width: width}); got != want {
			t.Errorf("in %d columns:\n%swant\n%s", width, got, want)
		}
	}
}

func TestBarsAgreeWithTheirNumbers(t *testing.T) {
	for reserved, want := range map[int64]string{
		0: "[..........] 0/4 - 0x, max 4x", 10: "[#.........] 0.01/4 - 0x, max 4x",
		3000: "[########..] 3/4 - 0.75x, max 4x", 3900: "[#########.] 3.9/4 - 0.98x, max 4x",
		12500: "[##########] 12.5/4 - 3.13x, max 4x",
	} {
		h := api.Host{
			Capacity: cluster.Resources{MilliCPU: 4000}, Reserved: cluster.Resources{MilliCPU: reserved},
			OfferedCPU: 16000,
		}
		if got := strings.Join(hostBars([]api.Host{h}).Rows[0][3:], " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
