// Package cgroups keeps the cgroups that a container has created below its own, with their owners and limits. The
// container's own cgroup belongs to package runtime/cgroup.
//
// The one rule for callers: the processes must be frozen during Save, and must not exist yet during Restore.
package cgroups

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// subCgroupsImage lists the cgroups below the container's, with their owners and limits. CRIU recreates only those that
// have processes, but systemd uses the empty ones too. CRIU also drops the limits of cgroup v2 and the owners of most
// files.
var subCgroupsImage = checkpoint.File[[]subCgroup]{
	Name:     "vz-cgroups.img",
	Limit:    16 << 20,
	Mode:     0o644,
	Encoding: checkpoint.JSON[[]subCgroup](),
}

// subCgroup describes one cgroup of a container.
type subCgroup struct {
	Name string `json:"name"` // relative to the container's cgroup, which is "."
	// by file name; only values that differ from the kernel's defaults
	Limits      map[string]string `json:"limits,omitempty"`
	Controllers string            `json:"controllers,omitempty"` // enabled for its children
	Hierarchy   string            `json:"hierarchy,omitempty"`   // a key of managedCgroups
	Access      cgroupAccess      `json:"access"`
	// it has a memory limit of cgroup v1, which CRIU restores
	LimitsMemory bool `json:"limits_memory,omitempty"`
}

// limits returns the limit files that systemd in a container writes, with the kernel's defaults.
func limits() map[string]string {
	return map[string]string{
		"cpu.max": "max 100000", "cpu.weight": "100", "io.weight": "default 100", "pids.max": "max",
		"memory.high": "max", "memory.max": "max", "memory.swap.max": "max", "memory.low": "0", "memory.min": "0",
		"memory.oom.group": "0", "cpu.max.burst": "0",
	}
}

const controllersFile = "cgroup.subtree_control"

// maxSubCgroups is the upper bound for a container's cgroups in all hierarchies, far above what systemd creates.
const maxSubCgroups = runtime.MaxCgroups

// maxDescriptions limits the names, owners and attributes of all cgroups, in bytes.
const maxDescriptions = 8 << 20

// managedCgroups returns the container's cgroup in each hierarchy that the container manages, by the name of the
// hierarchy. On a host with cgroup v2 only, that name is empty.
func managedCgroups(ct runtime.Checkpoint) map[string]string {
	if checkpoint.Unified(ct) {
		return map[string]string{"": ct.Freezer}
	}
	dirs := map[string]string{}
	for _, name := range []string{"systemd", "unified", "devices", "memory"} {
		dir := filepath.Join(filepath.Dir(ct.Hierarchy()), name, ct.Cgroup)
		if _, err := os.Stat(dir); err == nil {
			dirs[name] = dir
		}
	}
	return dirs
}

// Save adds the cgroups of a container to the checkpoint in the directory images.
func Save(ct runtime.Checkpoint, images string) error {
	l := lister{bound: budget.Of(maxDescriptions, 0)}
	for hierarchy, top := range managedCgroups(ct) {
		if err := l.add(top, subCgroup{Name: ".", Hierarchy: hierarchy}); err != nil {
			return fmt.Errorf("failed to list the container's cgroups: %w", err)
		}
	}
	if len(l.found) == 0 {
		return nil
	}
	if err := subCgroupsImage.Write(images, l.found); err != nil {
		return fmt.Errorf("failed to record the container's cgroups: %w", err)
	}
	return nil
}

// lister collects cgroups, parents first.
type lister struct {
	found []subCgroup
	bound *budget.Budget
}

// add adds a cgroup and its descendants.
func (l *lister) add(top string, c subCgroup) error {
	const maxPath = unix.PathMax / 2 // leaves space for the path of top and for the names of files
	if len(l.found) > maxSubCgroups {
		return fmt.Errorf("there are more than %d; remove some, or restart the container", maxSubCgroups)
	}
	if len(c.Name) > maxPath || strings.Count(c.Name, "/") >= runtime.MaxCgroupDepth {
		return fmt.Errorf("the path of %.60s is longer than %d bytes or %d levels; remove it, or restart the container",
			c.Name, maxPath, runtime.MaxCgroupDepth)
	}
	path := filepath.Join(top, c.Name)
	if c.Hierarchy == "" || c.Name != "." { // on cgroup v1 the container's own cgroup has nothing to keep
		described, err := describeSubCgroup(path, c)
		if err != nil {
			return err
		}
		if err := l.bound.Spend("their attributes", len(c.Name)+described.Access.size()); err != nil {
			return err
		}
		l.found = append(l.found, described)
	}

	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	for e := range proc.DirEntries(int(dir.Fd()), make([]byte, 2*unix.PathMax)) {
		if e.Kind != unix.DT_DIR {
			continue
		}
		if err := l.add(top, subCgroup{Name: filepath.Join(c.Name, e.Name), Hierarchy: c.Hierarchy}); err != nil {
			return err
		}
	}
	return nil
}

// describeSubCgroup reads the settings of one cgroup. It skips the limits of the container's own cgroup, which the host
// sets.
func describeSubCgroup(path string, f subCgroup) (_ subCgroup, err error) {
	if f.Access, err = readAccess(path); err != nil {
		return f, err
	}
	if f.Hierarchy == "memory" {
		const unlimited = 1 << 62 // the kernel's value is higher, and depends on the page size
		text, err := readSetting(path, "memory.limit_in_bytes")
		if err != nil {
			return f, err
		}
		limit, err := strconv.ParseInt(text, 10, 64)
		f.LimitsMemory = limit < unlimited
		return f, err
	}
	hasFreezer := f.Hierarchy == "" || f.Hierarchy == "unified"
	if hasFreezer && f.Name != "." && isPaused(path) { // since the preflight check; CRIU would wait for its processes
		return f, fmt.Errorf("%s is paused; resume it (docker unpause, systemctl thaw)", f.Name)
	}
	if f.Hierarchy != "" { // the other hierarchies of v1 have no limits
		return f, nil
	}
	if f.Controllers, err = readSetting(path, controllersFile); err != nil || f.Name == "." {
		return f, err
	}
	for file, usual := range limits() {
		v, err := readSetting(path, file)
		if err != nil {
			return f, err
		}
		if v != "" && v != usual {
			if f.Limits == nil {
				f.Limits = map[string]string{}
			}
			f.Limits[file] = v
		}
	}
	return f, nil
}

// isPaused reports whether the container itself has frozen the processes of a cgroup.
func isPaused(path string) bool {
	if frozen, _ := readSetting(path, "cgroup.freeze"); frozen != "1" {
		return false
	}
	events, _ := readSetting(path, "cgroup.events")
	return strings.Contains(events, "populated 1")
}

// readSetting reads a cgroup file. It returns "" if the file is missing because its controller is disabled.
func readSetting(path, file string) (string, error) {
	b, err := os.ReadFile(filepath.Join(path, file))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return strings.TrimSpace(string(b)), err
}

// Restore creates the cgroups that Save has saved, parents first, and reports whether one of them limits
// memory. The list comes from another host.
//
// The returned function sets their limits. Call it only after init has reached its cgroup: init passes through the
// container's own cgroup, which accepts no process once it enables controllers for its children.
func Restore(ct runtime.Checkpoint, images string) (limitsMemory bool, limit func() error, err error) {
	cgroups, err := subCgroupsImage.Read(images)
	if err != nil {
		return false, nil, fmt.Errorf("failed to read the container's cgroups: %w", err)
	}
	tops := managedCgroups(ct)
	if len(cgroups) > maxSubCgroups+1 ||
		slices.ContainsFunc(cgroups, func(f subCgroup) bool { return tops[f.Hierarchy] == "" }) {
		return false, nil, fmt.Errorf("the checkpoint has %d cgroups: too many, or in hierarchies that this host lacks",
			len(cgroups))
	}
	each := func(hierarchy string, do func(*os.Root, subCgroup, uint32) error) error {
		root, err := os.OpenRoot(tops[hierarchy])
		if err != nil {
			return fmt.Errorf("failed to create the container's cgroups: %w", err)
		}
		defer root.Close()
		for _, f := range cgroups {
			if f.Hierarchy != hierarchy {
				continue
			}
			if err := do(root, f, ct.UID); err != nil {
				return fmt.Errorf("failed to create the container's cgroup %q: %w", f.Name, err)
			}
		}
		return nil
	}
	for hierarchy := range tops {
		if err := each(hierarchy, createSubCgroup); err != nil {
			return false, nil, err
		}
	}
	limitsMemory = slices.ContainsFunc(cgroups, subCgroup.hasMemoryLimit)
	if !checkpoint.Unified(ct) {
		return limitsMemory, func() error { return nil }, nil
	}
	return limitsMemory, func() error { return each("", limitSubCgroup) }, nil
}

// Adapt gives the cgroups that Save has saved the owners that they have in a clone.
func Adapt(images string, r runtime.Renaming) error {
	cgroups, err := subCgroupsImage.Read(images)
	if err != nil || len(cgroups) == 0 {
		return err
	}
	for i, c := range cgroups {
		cgroups[i].Access.Owner = owner{r.ID(c.Access.Owner.UID), r.ID(c.Access.Owner.GID)}
		for name, o := range c.Access.Owners {
			c.Access.Owners[name] = owner{r.ID(o.UID), r.ID(o.GID)}
		}
	}
	return subCgroupsImage.Write(images, cgroups)
}

// LimitsMemory reports whether a cgroup that Save has saved limits memory.
func LimitsMemory(images string) (bool, error) {
	cgroups, err := subCgroupsImage.Read(images)
	return slices.ContainsFunc(cgroups, subCgroup.hasMemoryLimit), err
}

func (c subCgroup) hasMemoryLimit() bool {
	return c.LimitsMemory || c.Limits["memory.max"] != "" || c.Limits["memory.high"] != ""
}

// createSubCgroup creates one cgroup, whose parent must exist. It sets the owners immediately: processes have cgroup
// files open for writing, and CRIU reopens them as the container's root user.
func createSubCgroup(root *os.Root, f subCgroup, base uint32) error {
	if !filepath.IsLocal(f.Name) {
		return errors.New("invalid name")
	}
	known := limits()
	for file := range f.Limits {
		if _, ok := known[file]; !ok || f.Name == "." {
			return fmt.Errorf("%q is not a limit that it may set", file)
		}
	}
	if f.Name == "." {
		return nil
	}
	if err := root.Mkdir(f.Name, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return f.Access.apply(root, f.Name, base)
}

// limitSubCgroup sets the limits of a cgroup and enables controllers for its children. Its parent must already have
// enabled the controllers.
func limitSubCgroup(root *os.Root, f subCgroup, base uint32) error {
	if f.Name != "." { // the controllers' files have appeared since createSubCgroup
		if err := f.Access.apply(root, f.Name, base); err != nil {
			return err
		}
	}
	for file, v := range f.Limits {
		if err := root.WriteFile(filepath.Join(f.Name, file), []byte(v), 0); err != nil {
			return fmt.Errorf("failed to set a limit: %w", err)
		}
	}
	var on []string
	for _, c := range strings.Fields(f.Controllers) {
		on = append(on, "+"+c)
	}
	if len(on) == 0 {
		return nil
	}
	if err := root.WriteFile(filepath.Join(f.Name, controllersFile), []byte(strings.Join(on, " ")), 0); err != nil {
		return fmt.Errorf("failed to enable %s: %w", f.Controllers, err)
	}
	return nil
}
