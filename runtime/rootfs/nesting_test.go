package rootfs

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// One root moves from host to host, so each step also replaces the settings of the step before.
func TestNestingAdaptsToTheHost(t *testing.T) {
	testenv.NeedRoot(t)
	root, err := os.OpenRoot(t.TempDir())
	must(t, err)
	defer root.Close()
	for _, c := range []struct {
		host                            nestingHost
		nesting, tun, noCgroups, chroot bool
	}{
		{host: nestingHost{tun: true}, nesting: true, tun: true, noCgroups: true, chroot: true},
		{host: nestingHost{cgroupV2: true, tun: true}, nesting: true, tun: true},
		{host: nestingHost{}, nesting: true, noCgroups: true, chroot: true},
		{host: nestingHost{cgroupV2: true}, nesting: true, chroot: true},
		{host: nestingHost{tun: true}},
	} {
		spec := runtime.Spec{Nesting: c.nesting}
		if got := c.host.devices(spec); slices.Contains(got, runtime.TUNDevice) != c.tun {
			t.Errorf("%+v: the devices are %q", c, got)
		}
		must(t, personalizer{root, spec}.podman(c.host))
		b, _ := root.ReadFile(engineFile) // a missing file has no settings
		if got := string(b); strings.Contains(got, `"disabled"`) != c.noCgroups ||
			strings.Contains(got, "=chroot") != c.chroot {
			t.Errorf("%+v: the settings are %q", c, got)
		}
	}
}
