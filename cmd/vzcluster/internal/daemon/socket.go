package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// inUnit reports whether this process belongs to vzcluster.service, and so is the agent of this host.
func inUnit() bool {
	cgroups, _ := os.ReadFile("/proc/self/cgroup")
	return strings.Contains(string(cgroups), "/vzcluster.service\n")
}

// linkSocket makes socket reachable under the same name in dir, unless it is in dir already. The command line,
// vzcluster-shutdown.service and the package's prerm script find another run_dir only through this link.
func linkSocket(socket, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("failed to link to the agent's socket: %w", err)
	}
	usual, _ := os.Stat(dir)
	if actual, err := os.Stat(filepath.Dir(socket)); err == nil && os.SameFile(usual, actual) {
		return nil
	}
	link := filepath.Join(dir, filepath.Base(socket))
	err := os.Remove(link)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = os.Symlink(socket, link)
	}
	if err != nil {
		return fmt.Errorf("failed to link to the agent's socket: %w", err)
	}
	return nil
}
