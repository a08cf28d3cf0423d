package cluster

import (
	"testing"
	"time"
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

func TestParseDuration(t *testing.T) {
	for in, want := range map[string]time.Duration{
		"30": 30 * time.Second, "90s": 90 * time.Second, "1h30m": 90 * time.Minute, "0": 0,
	} {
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
