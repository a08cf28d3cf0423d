package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestFeatures(t *testing.T) {
	f := Features{}.With(map[string]bool{"tun": true, "nesting": true, "/dev/ttyS0": true})
	if want := (Features{"/dev/ttyS0", "nesting", "tun"}); !slices.Equal(f, want) {
		t.Errorf("they are %v", f)
	}
	if got := f.Devices(); !slices.Equal(got, []string{"/dev/ttyS0", "/dev/net/tun"}) {
		t.Errorf("devices are %v", got)
	}
	if f = f.With(map[string]bool{"/dev/ttyS0": false, "nesting": false, "tun": false, "fuse": false}); f != nil {
		t.Errorf("all off are %v", f)
	}
	for name, says := range map[string]string{
		"nfs": "--bind", "x": "there is no feature", "/etc/passwd": "there is no feature",
		"/dev/../etc": "there is no feature", "/dev/a b": "there is no feature",
	} {
		if err := (Features{name}).Check(); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := (Features{"/dev/ttyS0", "fuse", "nesting", "tun"}).Check(); err != nil {
		t.Error(err)
	}
}

func TestOnlyDHCPServerAppliesAtOnce(t *testing.T) {
	old := Features{FeatureTUN}
	if (Features{FeatureDHCPServer, FeatureTUN}).NeedRestart(old) || !(Features{FeatureDHCPServer}).NeedRestart(old) {
		t.Error("want a restart for tun, and none for dhcp-server")
	}
}
