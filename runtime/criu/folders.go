package criu

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// foldersImage lists the cgroups below the container's, with their owners and limits. CRIU recreates only those that have
// processes, but systemd uses the empty ones too. CRIU also drops the limits of cgroup v2 and the owners of most files.
const foldersImage = "vz-cgroups.img"

// folder is one cgroup.
type folder struct {
	Name        string            `json:"name"`                  // below the container's; "." is that itself
	Limits      map[string]string `json:"limits,omitempty"`      // of files below, where they are not the kernel's defaults
	Controllers string            `json:"controllers,omitempty"` // that it hands down
	Hierarchy   string            `json:"hierarchy,omitempty"`   // a key of managedCgroups
	Access      cgroupAccess      `json:"access"`
}

// limits are the files that systemd inside sets limits in, with what the kernel has in them at first.
func limits() map[string]string {
	return map[string]string{
		"cpu.max": "max 100000", "cpu.weight": "100", "io.weight": "default 100", "pids.max": "max",
		"memory.high": "max", "memory.max": "max", "memory.swap.max": "max", "memory.low": "0", "memory.min": "0", "memory.oom.group": "0",
	}
}

const controllersFile = "cgroup.subtree_control"

// What a container may have of them; more is nobody's systemd.
const (
	maxFolders     = 4096
	maxFoldersSize = 16 << 20 // bytes of the image
)

// isUnified says whether the container's cgroup is on a host with cgroup v2 only.
func isUnified(ct runtime.Checkpoint) bool {
	_, err := os.Stat(filepath.Join(strings.TrimSuffix(ct.Freezer, ct.Cgroup), "cgroup.controllers"))
	return err == nil
}

// managedCgroups returns the container's cgroup in each hierarchy that systemd inside manages, by the name of the
// hierarchy. On a host with cgroup v2 only, that name is empty.
func managedCgroups(ct runtime.Checkpoint) map[string]string {
	if isUnified(ct) {
		return map[string]string{"": ct.Freezer}
	}
	dirs := map[string]string{}
	for _, name := range []string{"systemd", "unified"} {
		dir := filepath.Join(filepath.Dir(strings.TrimSuffix(ct.Freezer, ct.Cgroup)), name, ct.Cgroup)
		if _, err := os.Stat(dir); err == nil {
			dirs[name] = dir
		}
	}
	return dirs
}

// dumpFolders writes foldersImage.
func dumpFolders(ct runtime.Checkpoint, images string) error {
	var folders []folder
	for hierarchy, top := range managedCgroups(ct) {
		err := filepath.WalkDir(top, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.IsDir() || hierarchy != "" && path == top {
				return err
			}
			if len(folders) > maxFolders {
				return fmt.Errorf("there are more than %d", maxFolders)
			}
			rel, err := filepath.Rel(top, path)
			if err != nil {
				return err
			}
			f, err := describeFolder(path, folder{Name: rel, Hierarchy: hierarchy})
			folders = append(folders, f)
			return err
		})
		if err != nil {
			return fmt.Errorf("list the container's cgroups: %w", err)
		}
	}
	if len(folders) == 0 {
		return nil
	}
	b, err := json.Marshal(folders)
	if err != nil {
		return fmt.Errorf("note the container's cgroups: %w", err)
	}
	if err := os.WriteFile(filepath.Join(images, foldersImage), b, 0o644); err != nil {
		return fmt.Errorf("note the container's cgroups: %w", err)
	}
	return nil
}

// describeFolder reads what is set in one cgroup. The limits of the container's own are not its business.
func describeFolder(path string, f folder) (_ folder, err error) {
	if f.Access, err = readAccess(path); err != nil || f.Hierarchy != "" { // on v1 these hierarchies have no controllers
		return f, err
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

// readSetting reads a file of a cgroup; it is empty if there is none, because its controller is not on.
func readSetting(path, file string) (string, error) {
	b, err := os.ReadFile(filepath.Join(path, file))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return strings.TrimSpace(string(b)), err
}

// readNote reads what the source has noted beside CRIU's images, up to so many bytes; found is false where there is nothing.
func readNote(path string, limit int64, v any) (found bool, err error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer f.Close()
	return true, json.NewDecoder(io.LimitReader(f, limit)).Decode(v)
}

// restoreFolders makes the cgroups that dumpFolders has noted, parents first. The list comes from another host. What it returns
// sets their limits. That must wait until the container's init is where it belongs: on its way there it passes through the
// container's own cgroup, and one that hands controllers down takes no process.
func restoreFolders(ct runtime.Checkpoint, images string) (limit func() error, err error) {
	var folders []folder
	if _, err := readNote(filepath.Join(images, foldersImage), maxFoldersSize, &folders); err != nil {
		return nil, fmt.Errorf("read the container's cgroups: %w", err)
	}
	tops := managedCgroups(ct)
	if len(folders) > maxFolders+1 || slices.ContainsFunc(folders, func(f folder) bool { return tops[f.Hierarchy] == "" }) {
		return nil, fmt.Errorf("the checkpoint has %d cgroups: too many, or in hierarchies that this host lacks", len(folders))
	}
	each := func(hierarchy string, do func(*os.Root, folder, uint32) error) error {
		root, err := os.OpenRoot(tops[hierarchy])
		if err != nil {
			return fmt.Errorf("make the container's cgroups: %w", err)
		}
		defer root.Close()
		for _, f := range folders {
			if f.Hierarchy != hierarchy {
				continue
			}
			if err := do(root, f, ct.UID); err != nil {
				return fmt.Errorf("make the container's cgroup %q: %w", f.Name, err)
			}
		}
		return nil
	}
	for hierarchy := range tops {
		if err := each(hierarchy, makeFolder); err != nil {
			return nil, err
		}
	}
	if !isUnified(ct) {
		return func() error { return nil }, nil
	}
	return func() error { return each("", limitFolder) }, nil
}

// makeFolder makes one cgroup, below one that was made before. It sets the owners at once: processes have files of their
// cgroups open for writing, and CRIU opens those with the rights of the container's root.
func makeFolder(root *os.Root, f folder, base uint32) error {
	if !filepath.IsLocal(f.Name) {
		return errors.New("that is no name of one")
	}
	known := limits()
	for file := range f.Limits {
		if _, ok := known[file]; !ok || f.Name == "." {
			return fmt.Errorf("%q is no limit of it", file)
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

// limitFolder sets the limits of a cgroup, whose parent hands their controllers down already, and what it hands down itself.
func limitFolder(root *os.Root, f folder, base uint32) error {
	if f.Name != "." { // the files of the controllers have appeared since makeFolder
		if err := f.Access.apply(root, f.Name, base); err != nil {
			return err
		}
	}
	for file, v := range f.Limits {
		if err := root.WriteFile(filepath.Join(f.Name, file), []byte(v), 0); err != nil {
			return fmt.Errorf("limit it: %w", err)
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
		return fmt.Errorf("switch %s on: %w", f.Controllers, err)
	}
	return nil
}
