package rootfs

import (
	"errors"
	"log/slog"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestPodmanSettings(t *testing.T) {
	testenv.NeedRoot(t)
	for file, written := range map[string]bool{
		podmanStorage[1:] + "/overlay-layers/layers.lock": true,
		podmanStorage[1:] + "/overlay-layers/layers.json": false,
		"etc/containers": false, // not a directory
	} {
		root, err := os.OpenRoot(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		defer root.Close()
		if err := errors.Join(root.MkdirAll(path.Dir(file), 0o755), root.WriteFile(file, nil, 0o644)); err != nil {
			t.Fatal(err)
		}
		r := &Roots{log: slog.New(slog.DiscardHandler)}
		if err := r.Personalize(runtime.Spec{Hostname: "web", Nesting: true}, root.Name()); err != nil {
			t.Errorf("with /%s: %v", file, err)
		}
		if _, err := root.Stat(storageFile); (err == nil) != written {
			t.Errorf("with /%s, the settings give %v", file, err)
		}
	}
}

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
