package migrate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster/state"
)

// maxLog is how many bytes of a CRIU log are saved. A longer log loses its middle.
const maxLog = 1 << 20

// CRIU's logs. Each is saved as Dir/<operation>.<name>.
const (
	dumpLog    = "dump.log"
	restoreLog = "restore.log"
)

// saveLog copies a CRIU log out of the checkpoint of a failed migration, before the checkpoint is removed.
func saveLog(d FileSystem, dir, operation, name string) error {
	text, err := readLog(d, filepath.Join(dir, operation, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // CRIU did not run
	}
	if err != nil {
		return fmt.Errorf("failed to save the CRIU log: %w", err)
	}
	to, err := d.Open(filepath.Join(dir, operation+"."+name), os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("failed to save the CRIU log: %w", err)
	}
	_, err = to.Write(text)
	return errors.Join(err, to.Close())
}

// readLog reads a log and omits its middle if it is longer than maxLog.
func readLog(d FileSystem, path string) ([]byte, error) {
	text, err := readFile(d, path)
	if left := len(text) - maxLog; left > 0 {
		half := maxLog / 2
		text = fmt.Appendf(text[:half:half], "\n... %d bytes omitted ...\n%s", left, text[len(text)-half:])
	}
	return text, err
}

// logDirs returns the directories that may have checkpoints and their logs.
func (src *Source) logDirs() []string {
	if src.MemoryDir == "" {
		return []string{src.Dir}
	}
	return []string{src.Dir, src.MemoryDir}
}

// Logs returns this host's CRIU logs of a failed operation, by name. It also reads the checkpoint directory, because a
// client may ask before the log is saved.
func (mgr *Manager) Logs(operation string) (map[string][]byte, error) {
	out := map[string][]byte{}
	for _, dir := range mgr.source.logDirs() {
		for _, name := range []string{dumpLog, restoreLog} {
			text, err := readLog(mgr.source.Disk, filepath.Join(dir, operation, name))
			if errors.Is(err, fs.ErrNotExist) {
				text, err = readFile(mgr.source.Disk, filepath.Join(dir, operation+"."+name))
			}
			if errors.Is(err, fs.ErrNotExist) {
				continue
			}
			if err != nil {
				return nil, fmt.Errorf("failed to read the CRIU log: %w", err)
			}
			out[name] = text
		}
	}
	return out, nil
}

// minLogAge protects the logs of operations that a stale replica does not contain yet.
const minLogAge = time.Hour

// pruneLogs removes the logs of operations that have left the state.
func (mgr *Manager) pruneLogs(s *state.State) {
	for _, path := range mgr.source.logDirs() {
		mgr.pruneLogsIn(path, s)
	}
}

func (mgr *Manager) pruneLogsIn(path string, s *state.State) {
	dir, err := mgr.source.Disk.Open(path, os.O_RDONLY, 0)
	if err != nil {
		return // there are none
	}
	defer dir.Close()
	files, _ := dir.ReadDir(-1)
	for _, f := range files {
		operation, name, _ := strings.Cut(f.Name(), ".")
		isLog := name == dumpLog || name == restoreLog
		if !isLog || s.Operation(operation) != nil {
			continue
		}
		if info, err := f.Info(); err != nil || time.Since(info.ModTime()) < minLogAge {
			continue
		}
		if err := mgr.source.Disk.RemoveAll(filepath.Join(path, f.Name())); err != nil {
			mgr.log.Warn("failed to remove an old CRIU log", "file", f.Name(), "error", err)
		}
	}
}
