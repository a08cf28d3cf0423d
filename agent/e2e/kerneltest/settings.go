package kerneltest

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/network"
)

// setting is a sysctl, or an option of a bridge port.
type setting struct{ path, usual string }

var (
	// perInterface matches the interface in the path of a setting.
	perInterface = regexp.MustCompile(`(/conf|/neigh|/class/net)/[^/]+/`)
	// derived matches the settings that the kernel changes along with others.
	derived = regexp.MustCompile(`/(mtu|path_cost|tcp_fastopen_key)$|/all/accept_redirects$|/default/`)
)

// changedSettings compares the sysctls of two machines, and the bridge ports of the first with its uplink.
func changedSettings(pid, plain int) (changed []setting, err error) {
	have, hostErr := readSettings(pid)
	ofPlain, plainErr := readSettings(plain)
	usual := maps.Clone(have)
	maps.Copy(usual, ofPlain)
	for path, value := range have {
		like := path
		if _, both := ofPlain[path]; !both {
			like = perInterface.ReplaceAllString(path, "$1/"+uplink+"/")
		}
		if value != usual[like] && !derived.MatchString(path) {
			changed = append(changed, setting{path, usual[like]})
		}
	}
	return changed, errors.Join(hostErr, plainErr)
}

// readSettings returns the values of a machine's writable settings, by their paths.
func readSettings(pid int) (map[string]string, error) {
	values := map[string]string{}
	read := func(path string, _ fs.DirEntry, err error) error {
		info, statErr := os.Lstat(path)
		if statErr == nil && info.Mode() == 0o644 {
			values[path] = readValue(path)
		}
		return err
	}
	ports, err := filepath.Glob(fmt.Sprintf("/proc/%d/root/sys/class/net/*/brport", pid))
	for _, dir := range append(ports, "/proc/sys/net") {
		err = errors.Join(err, network.InNamespace(pid, func() error { return filepath.WalkDir(dir, read) }))
	}
	return values, err
}

func readValue(path string) string {
	raw, _ := os.ReadFile(path) // its interface may be missing
	return strings.TrimSpace(string(raw))
}

func (o Objects) addSettings(all []setting) {
	for _, s := range all {
		_, name, _ := strings.Cut(s.path, "/sys/")
		reset := func() error { return os.WriteFile(s.path, []byte(s.usual), 0) }
		// The kernel copies this setting to every interface. Traffic shows which of the copies must be repaired.
		isCopy := strings.HasSuffix(name, "/forwarding") && !strings.Contains(name, "/all/")
		if !isCopy {
			name += "=" + readValue(s.path)
		}
		o["setting "+name] = Changes{"reset": reset}
	}
}
