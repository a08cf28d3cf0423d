package criu

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/checkpoint-restore/go-criu/v8/rpc"
)

// version is what CRIU reports about its build.
type version struct {
	number     int
	extensions []string
}

// checkExtensions fails if the build would lose state of a container, or fail on it. Our other extensions only save
// time or memory.
func (v version) checkExtensions() error {
	required := []string{
		"async", "cork", "counters", "devices", "devpts", "hidden", "jit", "jobs", "mounts", "nested", "nodev",
		"orphans", "paths", "pkeys", "sandbox", "sockets", "stage", "streams", "tmpfs", "traps",
		"unaccepted", "watches",
	}
	missing := slices.DeleteFunc(required, func(name string) bool { return slices.Contains(v.extensions, name) })
	if len(missing) > 0 {
		return fmt.Errorf("criu lacks the extensions %s; use the CRIU that comes with vzcluster",
			strings.Join(missing, ", "))
	}
	return nil
}

// Version returns CRIU's version as 10000*major + 100*minor + patch. It fails if CRIU lacks a required extension.
func (c *Criu) Version() (int, error) {
	v, err := c.cachedVersion()
	if err != nil {
		return 0, err
	}
	return v.number, v.checkExtensions()
}

// checkBuild fails unless CRIU starts and has the required extensions.
func (c *Criu) checkBuild() error {
	_, err := c.Version()
	return err
}

// HasExtension reports whether CRIU was built with the extension of this name, which is the NAME of patches in
// runtime/checkpoint/criu/patches. It reports false if CRIU does not start.
func (c *Criu) HasExtension(name string) bool {
	v, _ := c.cachedVersion()
	return slices.Contains(v.extensions, name)
}

func (c *Criu) cachedVersion() (version, error) {
	path, err := exec.LookPath(c.Binary)
	if err != nil {
		return version{}, fmt.Errorf("failed to start criu: %w", err)
	}
	st, err := os.Stat(path)
	if err != nil {
		return version{}, fmt.Errorf("failed to start criu: %w", err)
	}
	binary := fmt.Sprintf("%s %d %d", path, st.ModTime().UnixNano(), st.Size())
	c.mu.Lock()
	v, known := c.version[binary]
	c.mu.Unlock()
	if known {
		return v, nil
	}
	if v, err = c.queryVersion(); err != nil {
		return version{}, err
	}
	c.mu.Lock()
	c.version = map[string]version{binary: v}
	c.mu.Unlock()
	return v, nil
}

// queryVersion asks CRIU for its version.
func (c *Criu) queryVersion() (version, error) {
	s, err := c.start(job{restore: true})
	if err != nil {
		return version{}, err
	}
	defer s.close()
	v, err := s.version()
	if err != nil {
		return version{}, err
	}
	return v, s.checkExitKill()
}

// version asks a waiting CRIU for its version. It then waits for another request.
func (s *session) version() (version, error) {
	defer s.startWatchdog()()
	t := rpc.CriuReqType_VERSION
	if err := s.send(&rpc.CriuReq{Type: &t, KeepOpen: new(true)}); err != nil {
		return version{}, err
	}
	resp, err := s.next()
	if err != nil {
		return version{}, err
	}
	v := resp.GetVersion()
	found := version{number: int(v.GetMajorNumber())*10000 + int(v.GetMinorNumber())*100 + int(v.GetSublevel())}
	if names, ours := strings.CutPrefix(v.GetName(), "vzcluster "); ours {
		found.extensions = strings.Fields(names)
	}
	return found, nil
}
