package engine_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestPreparedAsRuncDoes compares the state that runc writes for a new container with the state prepared for a restore.
// runc uses both alike, so this detects a runc version that writes something else.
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
		if b, err = os.ReadFile(filepath.Join("/sys/fs/cgroup/devices", h.cfg.Cgroups.Path(101),
			"devices.list")); err == nil {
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
	must(t, h.Migration.WaitForCRIU(t.Context(), images))

	// Process fields are written once the process exists.
	for _, name := range []string{
		"init_process_pid", "init_process_start", "created", "namespace_paths", "external_descriptors",
	} {
		delete(created.Record, name)
		delete(prepared.Record, name)
	}
	config := created.Record["config"].(map[string]any)
	for _, name := range []string{"devices", "mounts", "networks", "time_offsets"} { // are only read when runc creates
		delete(config, name)
		delete(prepared.Record["config"].(map[string]any), name)
	}
	for _, n := range config["namespaces"].([]any) {
		delete(n.(map[string]any), "path") // of the user namespace, which runc joins when it creates
	}
	if diff := cmp.Diff(created, prepared); diff != "" {
		t.Errorf("created by runc (-) and prepared for a restore (+):\n%s", diff)
	}
}
