package converge

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// A host that forwards IPv6 keeps accepting router advertisements on every interface that did before.
func TestAdvertised(t *testing.T) {
	conf := t.TempDir()
	for name, c := range map[string]struct{ accept, forwarding string }{
		"all": {"1", "0"}, "default": {"1", "0"}, "eth0": {"1", "0"}, "eth1": {"0", "0"}, "router": {"1", "1"},
		"vzbr0": {"1", "1"}, "reloaded": {"1", "1"}, "vz101": {"1", "0"},
	} {
		dir := filepath.Join(conf, name)
		if err := errors.Join(os.Mkdir(dir, 0o700),
			os.WriteFile(filepath.Join(dir, "accept_ra"), []byte(c.accept), 0o600),
			os.WriteFile(filepath.Join(dir, "forwarding"), []byte(c.forwarding), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	before := []string{"eth1", "reloaded"}
	if got := advertised(conf, "vzbr0", before); !slices.Equal(got, []string{"eth0", "reloaded", "vzbr0"}) {
		t.Errorf("got %v", got)
	}
}
