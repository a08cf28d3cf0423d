package engine_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestPreparedAsRuncDoes compares what runc leaves of a container that it has created with what is made for one that will be
// restored. Runc works with the second as with the first, so a new version of it that writes something else is seen here.
func TestPreparedAsRuncDoes(t *testing.T) {
	h, s := newHost(t)
	s.Devices = []string{"/dev/fuse"}
	type left struct {
		Record map[string]any
		Rules  string
	}
	read := func() (l left) {
		b, err := os.ReadFile("/run/vzengine/101/state.json")
		must(t, err)
		must(t, json.Unmarshal(b, &l.Record))
		// On cgroup v2 they are programs, which are not compared.
		if b, err = os.ReadFile(filepath.Join("/sys/fs/cgroup/devices", h.cfg.Cgroups.Path(101), "devices.list")); err == nil {
			l.Rules = string(b)
		}
		return l
	}
	must(t, h.Lifecycle.Start(t.Context(), s))
	created := read()
	must(t, h.Lifecycle.Kill(t.Context(), 101))
	images := filepath.Join(h.dir, "images")
	must(t, os.Mkdir(images, 0o755))
	must(t, h.Migration.PrepareRestore(t.Context(), s, images))
	prepared := read()
	must(t, h.Migration.Settle(t.Context(), images))

	// What belongs to a process is written when there is one.
	for _, name := range []string{"init_process_pid", "init_process_start", "created", "namespace_paths", "external_descriptors"} {
		delete(created.Record, name)
		delete(prepared.Record, name)
	}
	config := created.Record["config"].(map[string]any)
	for _, name := range []string{"devices", "mounts", "networks", "time_offsets"} { // are only read when runc creates
		delete(config, name)
		delete(prepared.Record["config"].(map[string]any), name)
	}
	if diff := cmp.Diff(created, prepared); diff != "" {
		t.Errorf("created by runc (-) and prepared for a restore (+):\n%s", diff)
	}
}
