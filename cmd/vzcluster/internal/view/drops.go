package view

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
)

// droppedFrames lists what the source filter has dropped. A second line for each count says how to allow such frames.
func droppedFrames(c api.Container) string {
	var lines []string
	for _, d := range c.Dropped {
		what := cmp.Or(map[string]string{
			"mac":         "from another MAC address",
			"source":      "from another IP address",
			"claim":       "that claim another IP address",
			"dhcp-server": "of a DHCP server or relay",
			"router":      "with an IPv6 router advertisement or redirect",
			"protocol":    "with a VLAN tag or an unknown protocol",
		}[d.Reason], d.Reason)
		if d.Address != "" {
			what += ", such as " + d.Address
		}
		remedy := "the present settings allow such frames"
		switch {
		case d.Refusal != "":
			remedy = d.Refusal
		case d.AllowWith != "":
			remedy = "an administrator can allow them: vzcluster set " + c.Key() + " " + d.AllowWith
		}
		lines = append(lines, fmt.Sprintf("%s: %d %s", d.Interface, d.Frames, what), "  "+remedy)
	}
	return strings.Join(lines, "\n")
}
