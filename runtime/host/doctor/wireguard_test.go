package doctor

import (
	"strings"
	"testing"
)

func TestWireGuardFinding(t *testing.T) {
	for name, c := range map[string]struct {
		facts       WireGuard
		ok, healthy bool
		remedy      string
	}{
		"works":              {WireGuard{Needed: true}, true, true, ""},
		"missing":            {WireGuard{Error: "none"}, false, true, "modprobe wireguard"},
		"missing and needed": {WireGuard{Error: "none", Needed: true}, false, false, "modprobe wireguard"},
		"blocked":            {WireGuard{Needed: true, Unreachable: []string{"192.0.2.2"}}, false, true, "port 7947"},
	} {
		config, facts := healthyHost()
		config.WireGuardPort, facts.WireGuard = 7947, c.facts
		facts.WireGuard.Tested = true
		all := Evaluate(config, facts)
		if f := all[len(all)-1]; f.Name != "wireguard" || f.OK != c.ok || Healthy(all) != c.healthy ||
			!strings.Contains(f.Remedy, c.remedy) {
			t.Errorf("%s: %+v", name, f)
		}
	}
}
