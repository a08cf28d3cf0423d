package checkpoint

import (
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// RestoreLog is the name of CRIU's log in a checkpoint that it has restored.
const RestoreLog = "restore.log"

// failedRestoreLog is the file in a container's directory that describes its latest restore from disk that has failed.
const failedRestoreLog = "failed-restore.log"

// The limits of FailedRestores.
const (
	maxRestoreLog  = 128 << 10 // bytes; the first error is the cause, so the end of a longer log is omitted
	maxRestoreLogs = 20
)

// KeepFailedRestore saves the error of a restore and CRIU's log in the directory of a container, where they outlast the
// checkpoint. It replaces those of an earlier restore.
func KeepFailedRestore(container, images string, failure error) error {
	text := fmt.Appendf(nil, "%s %v\n", time.Now().UTC().Format(time.RFC3339), failure)
	if log, err := os.Open(filepath.Join(images, RestoreLog)); err == nil { // otherwise CRIU has not run
		defer log.Close()
		logged, _ := io.ReadAll(io.LimitReader(log, maxRestoreLog)) // a part is better than none
		text = append(text, logged...)
	}
	return os.WriteFile(filepath.Join(container, failedRestoreLog), text, 0o600)
}

// FailedRestores returns the latest texts of KeepFailedRestore, by the name of the container's directory in containers.
func FailedRestores(containers string) map[string]string {
	dir := os.DirFS(containers)
	names, _ := fs.Glob(dir, "*/"+failedRestoreLog) // the pattern is valid
	texts := map[string]string{}
	for _, name := range names {
		if text, err := fs.ReadFile(dir, name); err == nil { // otherwise the container has just left
			texts[filepath.Dir(name)] = string(text)
		}
	}

	// Each text begins with its time.
	byAge := func(a, b string) int { return strings.Compare(texts[b], texts[a]) }
	newestFirst := slices.SortedFunc(maps.Keys(texts), byAge)
	for _, old := range newestFirst[min(len(newestFirst), maxRestoreLogs):] {
		delete(texts, old)
	}
	return texts
}
