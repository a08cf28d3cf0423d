package setting

import (
	"reflect"
	"testing"
)

func TestParseIP(t *testing.T) {
	for _, in := range []string{"auto", "none", "10.0.0.7", "10.0.0.7/24", "fd00::7"} {
		if got, err := ParseIP(in); err != nil || got != in {
			t.Errorf("parseIP(%q) = %q, %v", in, got, err)
		}
	}
	for _, in := range []string{"", "10.0.0", "host1", "10.0.0.7/99", "AUTO"} {
		if _, err := ParseIP(in); err == nil {
			t.Errorf("parseIP(%q) is taken", in)
		}
	}
}

func TestParseLabels(t *testing.T) {
	got, err := ParseLabels([]string{"tier=web", "a=b=c", "gone="})
	if want := map[string]string{"tier": "web", "a": "b=c", "gone": ""}; err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	for _, in := range []string{"", "tier", "=web"} {
		if _, err := ParseLabels([]string{in}); err == nil {
			t.Errorf("parseLabels(%q) is taken", in)
		}
	}
}

func TestPeerMayBeAnAddress(t *testing.T) {
	f, err := ParseFirewall([]string{"allow icmp 10.8.0.130", "deny out all fd00::1"})
	if err != nil || f.Rules[0].Peer != "10.8.0.130/32" || f.Rules[1].Peer != "fd00::1/128" {
		t.Errorf("got %v, %v", f, err)
	}
}
