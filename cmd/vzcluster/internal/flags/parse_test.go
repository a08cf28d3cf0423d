package flags

import (
	"reflect"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
)

func TestParseCPUs(t *testing.T) {
	for in, want := range map[string]int64{"1": 1000, "0.5": 500, ".25": 250, "2.125": 2125, "0": 0, "16": 16000} {
		if got, err := ParseCPUs(in); err != nil || got != want {
			t.Errorf("parseCPUs(%q) = %d, %v; want %d", in, got, err, want)
		}
	}
	for _, in := range []string{"", "-1", "one", "1e9", "99999999", "1,5"} {
		if got, err := ParseCPUs(in); err == nil {
			t.Errorf("parseCPUs(%q) = %d, want an error", in, got)
		}
	}
}

func TestParseIP(t *testing.T) {
	for _, in := range []string{"auto", "none", "10.0.0.7", "10.0.0.7/24", "fd00::7"} {
		if got, err := api.ParseIP(in); err != nil || got != in {
			t.Errorf("parseIP(%q) = %q, %v", in, got, err)
		}
	}
	for _, in := range []string{"", "10.0.0", "host1", "10.0.0.7/99", "AUTO"} {
		if _, err := api.ParseIP(in); err == nil {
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

func TestParseDuration(t *testing.T) {
	for in, want := range map[string]time.Duration{"30": 30 * time.Second, "90s": 90 * time.Second, "1h30m": 90 * time.Minute, "0": 0} {
		if got, err := ParseDuration(in); err != nil || got != want {
			t.Errorf("parseDuration(%q) = %s, %v; want %s", in, got, err, want)
		}
	}
	for _, in := range []string{"", "-1s", "soon", "d"} {
		if _, err := ParseDuration(in); err == nil {
			t.Errorf("parseDuration(%q) is taken", in)
		}
	}
}
