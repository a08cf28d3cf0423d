package runc

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	_ "github.com/opencontainers/cgroups/devices" // registers the device rules with the manager
	"github.com/opencontainers/cgroups/manager"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/spare"
)

// Prepare implements runtime.OCI. It uses runc's libraries to create the cgroup's device rules and runc's record. `runc
// create` would take a quarter of a second and start a process, which CRIU restores anyway.
func (r *Runc) Prepare(s runtime.Spec, root, cgroup string) error {
	if err := r.Forget(s.ID); err != nil {
		return err
	}
	dir, spec, err := r.writeBundle(s, root, cgroup, "")
	if err != nil {
		return err
	}
	config, err := r.configOf(spec, dir)
	if err != nil {
		return fmt.Errorf("failed to prepare the record of container %d: %w", s.ID, err)
	}
	// runc's library raises it, and the agent's children would inherit that
	defer unix.Setrlimit(unix.RLIMIT_MEMLOCK, &r.memlock)
	m, err := manager.New(config.Cgroups)
	if err == nil {
		err = m.Apply(noProcess)
	}
	if err == nil {
		err = m.Set(config.Cgroups.Resources)
	}
	if err != nil {
		return fmt.Errorf("failed to prepare the cgroup of container %d: %w", s.ID, err)
	}
	record := fields{}
	err = record.setAll(map[string]any{
		"id":               strconv.Itoa(s.ID),
		"init_process_pid": noProcess,
		"config":           config,
		"cgroup_paths":     m.GetPaths(),
	})
	if err == nil {
		err = writeRecord(r.recordFile(s.ID), record)
	}
	if err != nil {
		return fmt.Errorf("failed to prepare the record of container %d: %w", s.ID, err)
	}
	return nil
}

// noProcess is the pid of a container that has no process yet.
const noProcess = -1

// fields is runc's record, a libcontainer.State. The values stay encoded, because the record is changed during the
// downtime.
type fields map[string]json.RawMessage

func (f fields) set(name string, v any) (err error) {
	f[name], err = json.Marshal(v)
	return err
}

func (f fields) setAll(values map[string]any) error {
	for name, v := range values {
		if err := f.set(name, v); err != nil {
			return err
		}
	}
	return nil
}

// recordName is the name of runc's record in the state directory of a container.
const recordName = "state.json"

func (r *Runc) recordFile(id int) string {
	return filepath.Join(r.cfg.State, strconv.Itoa(id), recordName)
}

// change modifies runc's record of a container.
func (r *Runc) change(id int, change func(record fields) error) error {
	file := r.recordFile(id)
	b, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var record fields
	if err := json.Unmarshal(b, &record); err != nil {
		return fmt.Errorf("failed to read %s: %w", file, err)
	}
	if err := change(record); err != nil {
		return err
	}
	return writeRecord(file, record)
}

// writeRecord replaces a record atomically.
func writeRecord(file string, record fields) error {
	b, err := json.Marshal(record)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o711); err != nil {
		return err
	}
	return atomicfile.WriteFileNoSync(file, b, 0o600)
}

// nsNames maps runc's namespace names to the kernel's.
var nsNames = map[string]string{
	"NEWCGROUP": "cgroup", "NEWIPC": "ipc", "NEWNET": "net", "NEWNS": "mnt",
	"NEWPID": "pid", "NEWTIME": "time", "NEWUSER": "user", "NEWUTS": "uts",
}

// Adopt implements runtime.OCI.
func (r *Runc) Adopt(id, pid int) error {
	start, alive := startTime(pid)
	if !alive {
		return fmt.Errorf("cannot adopt container %d: its init (pid %d) has exited", id, pid)
	}
	paths := map[string]string{}
	for name, ns := range nsNames {
		paths[name] = fmt.Sprintf("/proc/%d/ns/%s", pid, ns)
	}
	err := r.change(id, func(record fields) error {
		return record.setAll(map[string]any{
			"init_process_pid":   pid,
			"init_process_start": start,
			"created":            time.Now().UTC(),
			"namespace_paths":    paths,
		})
	})
	if err != nil {
		return fmt.Errorf("failed to adopt container %d: %w", id, err)
	}
	spare.Keep(r.recordFile(id))
	return nil
}
