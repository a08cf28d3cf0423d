package restic

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
)

// restic 0.19.1 creates the file "version" of a repository's cache, and then writes it. It exits if it finds that file
// without a number, before it has done anything (readVersion in its internal/backend/cache). That happens while another
// restic creates the cache, and forever after a full disk or a power failure at that moment.

var errCacheVersion = errors.New("the cache of restic has no version")

// reportsCacheVersion reports whether a line of restic's standard error is about that file.
func reportsCacheVersion(line []byte) bool {
	return bytes.Contains(line, []byte("unable to open cache: readVersion"))
}

// run runs restic. It repairs a cache that restic cannot open, and then runs it again.
func (r Repository) run(ctx context.Context, c call) error {
	const attempts = 3
	for attempt := 1; ; attempt++ {
		err := r.runOnce(ctx, c)
		if !errors.Is(err, errCacheVersion) || attempt == attempts {
			return err
		}
		if err := removeDamagedVersions(r.CacheDir); err != nil {
			return fmt.Errorf("failed to repair the cache of restic: %w", err)
		}
	}
}

// removeDamagedVersions deletes the version files that hold no number. restic then writes them again.
func removeDamagedVersions(cacheDir string) error {
	names, err := fs.Glob(os.DirFS(cacheDir), "*/version")
	if err != nil {
		return err
	}
	for _, name := range names {
		path := filepath.Join(cacheDir, name)
		text, _ := os.ReadFile(path) // an unreadable file counts as damaged
		if _, err := strconv.ParseUint(string(text), 10, 32); err == nil {
			continue
		}
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
