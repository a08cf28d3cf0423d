package cluster

import (
	"errors"
	"testing"
	"time"
)

func TestConstraints(t *testing.T) {
	h := Host{Name: "h1", Labels: map[string]string{"zone": "a", "kernel": "6.12.3", "cpu": "x86-64-v3", "gpu": "yes"}}
	for text, want := range map[string]bool{
		"zone=a": true, "zone=b,a": true, "zone=b": false, "zone!=b": true, "zone!=a,b": false, "gpu": true,
		"!gpu": false,
		"ssd":  false, "!ssd": true, "ssd=yes": false, "ssd!=yes": true, "kernel>=6.9": true, "kernel>=6.12.3": true,
		"kernel>=6.13":  false,
		"kernel>=6.012": true, "cpu>=x86-64-v2": true, "cpu>=x86-64-v4": false, "ssd>=1": false, "name=h1": true,
		"name!=h1": false,
	} {
		c, err := ParseConstraint(text)
		if err != nil || c.String() != text {
			t.Errorf("%q was read as %q: %v", text, c, err)
		}
		if c.Holds(&h) != want {
			t.Errorf("%q holds: %v, want %v", text, !want, want)
		}
	}
	for _, bad := range []string{"", "!", "=a", "zone=", "zone=a,,b", "zone>=a,b", "zo ne=a", "a=b=c", "!a=b"} {
		if c, err := ParseConstraint(bad); !errors.Is(err, ErrInvalid) {
			t.Errorf("%q was read as %+v: %v", bad, c, err)
		}
	}
}

func TestAffinities(t *testing.T) {
	for text, weight := range map[string]int{"zone=a": 50, "zone=a:100": 100, "group=web:-20": -20, "!gpu:1": 1} {
		if a, err := ParseAffinity(text); err != nil || a.Weight != weight {
			t.Errorf("%q was read as %+v: %v", text, a, err)
		}
	}
	for _, bad := range []string{"zone=a:0", "zone=a:101", "zone=a:x", ":5", "group!=web"} {
		if a, err := ParseAffinity(bad); !errors.Is(err, ErrInvalid) {
			t.Errorf("%q was read as %+v: %v", bad, a, err)
		}
	}
}

func TestWindows(t *testing.T) {
	sunday := time.Date(2026, 1, 4, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		window string
		after  time.Duration // of Sunday's midnight
		open   bool
	}{
		{"always", 0, true},
		{"08:00-10:00", 9 * time.Hour, true},
		{"08:00-10:00", 10 * time.Hour, false},
		{"08:00-10:00", 7 * time.Hour, false},
		{"22:00-04:00", 23 * time.Hour, true},
		{"22:00-04:00", 3 * time.Hour, true},
		{"22:00-04:00", 5 * time.Hour, false},
		{"sun 22:00-04:00", 23 * time.Hour, true},
		{"sun 22:00-04:00", 27 * time.Hour, true},
		{"sun 22:00-04:00", 3 * time.Hour, false},
		{"sat,mon 22:00-04:00", 3 * time.Hour, true},
		{"sat,mon 22:00-04:00", 23 * time.Hour, false},
		{"00:00-00:00", time.Hour, true},
	} {
		w, err := ParseWindow(c.window)
		if err != nil || w.Open(sunday.Add(c.after)) != c.open {
			t.Errorf("%q after %s: open is not %v (%v)", c.window, c.after, c.open, err)
		}
		if again, err := ParseWindow(w.String()); err != nil || again.String() != w.String() {
			t.Errorf("%q is written as %q: %v", c.window, w, err)
		}
	}
	for _, bad := range []string{"8", "08:00", "08:00-25:00", "xyz 08:00-10:00", "08:00-10:00 sun", "-"} {
		if w, err := ParseWindow(bad); !errors.Is(err, ErrInvalid) {
			t.Errorf("%q was read as %+v: %v", bad, w, err)
		}
	}
}

func TestTallies(t *testing.T) {
	two := Tally{}.Add(0).Add(2)
	if two.Allows(0) || two.Allows(3) || !(Tally{}).Allows(1) || (Tally{}).Add(0).Allows(1) ||
		!(Tally{}).Add(3).Allows(2) {
		t.Errorf("%+v: neither a newcomer's limit nor that of one that is there may be broken", two)
	}
}

func TestOffer(t *testing.T) {
	h := Host{
		Capacity: Resources{MilliCPU: 4000, RAM: 8 * gib, Disk: 100 * gib, Network: 1e9},
		Reserve:  Resources{RAM: gib, Network: 1e8}, MaxContainers: 3,
	}
	got := Policy{CPUPercent: 400, RAMPercent: 150}.Offer(&h)
	if want := (Resources{16000, 7 * gib / 100 * 150, 100 * gib, 9e8, 3, 7 * gib, 4000, 0, 0, ""}); got != want {
		t.Errorf("offers %+v, want %+v", got, want)
	}
	if got := (Policy{}).Offer(&Host{}); got.Network != Unlimited || got.Containers != Unlimited || got.RAM != 0 {
		t.Errorf("what is not declared is not counted: %+v", got)
	}
}
