package lab

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/cgroup"
)

// mountPoints returns the directories that must exist on the real machine so that each host can mount its own there.
func mountPoints() []string { return []string{dataDir, configDir} }

// createdList is the file that lists the mount points created for labs. All labs share it, regardless of their
// directory.
const createdList = DefaultDir + "/.made"

// createMountPoints creates the missing mount points and records them. The lab's cgroup must already exist, because it
// stops the removal of another lab from deleting them.
func createMountPoints() error {
	for _, d := range mountPoints() {
		if _, err := os.Stat(d); err == nil {
			continue
		}
		if err := os.MkdirAll(filepath.Dir(createdList), 0o711); err != nil {
			return err
		}
		f, err := os.OpenFile(createdList, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(f, d)
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
		if err := os.MkdirAll(d, 0o755); err != nil {
			return fmt.Errorf("failed to create a mount point: %w", err)
		}
	}
	return nil
}

// removeMountPoints removes the recorded mount points if no lab is left. Removing one earlier would unmount it in the
// hosts that use it.
func removeMountPoints(tree cgroup.Tree) {
	for _, dir := range tree.Dirs() {
		if labs, err := filepath.Glob(filepath.Join(dir, groupPrefix+"*")); err != nil || len(labs) > 0 {
			return
		}
	}
	b, err := os.ReadFile(createdList)
	if err != nil {
		return
	}
	for _, d := range strings.Fields(string(b)) {
		if slices.Contains(mountPoints(), d) {
			if err := os.Remove(d); err != nil && !errors.Is(err, fs.ErrNotExist) {
				continue // now in use by something else
			}
		}
	}
	_ = os.Remove(createdList)
	_ = os.Remove(DefaultDir) // fails unless it is empty
}
