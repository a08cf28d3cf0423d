package runtime

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// Footprint predicts how much memory a container needs after a restore. Processes share pages since a fork, and a
// restore can share only some of them again. All sizes are in bytes.
type Footprint struct {
	Limit int64 `json:"limit,omitempty"` // the container's memory limit; 0: none
	Used  int64 `json:"used,omitempty"`  // anonymous and shared memory in RAM now
	Sharing
}

// Sharing describes the copy-on-write pages of a container's processes. Sizes are in bytes.
type Sharing struct {
	// Shared is the memory that sharing saves now. A checkpoint is larger than Used by this much, and so is a container
	// after a post-copy migration.
	Shared int64 `json:"shared,omitempty"`
	// Copies is the part of Shared that every restore turns into copies.
	Copies int64 `json:"copies,omitempty"`
}

// Restored returns the memory in use after a restore.
func (f Footprint) Restored(postCopy bool) int64 {
	if postCopy {
		return f.Used + f.Shared
	}
	return f.Used + f.Copies
}

// Required returns the lowest memory limit that a restore is safe with. Copies may not fill the last 5 %: the kernel
// and the page cache need memory too.
func (f Footprint) Required(postCopy bool) int64 {
	restored := f.Restored(postCopy)
	return restored + min(restored-f.Used, restored/19)
}

// Problem says why a restore would exceed the memory limit, and what to do. Both are "" if it fits.
func (f Footprint) Problem(postCopy bool) (what, remedy string) {
	required := f.Required(postCopy)
	if f.Limit == 0 || required <= f.Limit {
		return "", ""
	}
	// The numbers are in the remedy, because a preflight result is published only if "what" is the same in two scans.
	what = "its processes would exceed the memory limit after a restore"
	if f.Used <= f.Limit {
		what += ", because pages that they share after a fork are restored as copies"
	}
	const step = 64 // MiB; the suggestion lets the container grow a little until the next try
	mib := required>>20 + 1
	return what, fmt.Sprintf("it needs %d MiB: raise the limit with 'vzcluster set CT --ram %dM'", mib,
		(mib/step+2)*step)
}

// footprintFile holds the Footprint in the directory of a checkpoint on disk.
const footprintFile = "footprint.json"

// Save stores the footprint with a checkpoint.
func (f Footprint) Save(images string) error {
	b, err := json.Marshal(f)
	if err == nil {
		err = os.WriteFile(filepath.Join(images, footprintFile), b, 0o600)
	}
	if err != nil {
		return fmt.Errorf("failed to record the memory use of a checkpoint: %w", err)
	}
	return nil
}

// LoadFootprint returns the footprint of a checkpoint under a new memory limit. It is empty if none was saved.
func LoadFootprint(images string, limit int64) (f Footprint, err error) {
	b, err := os.ReadFile(filepath.Join(images, footprintFile))
	if err == nil {
		err = json.Unmarshal(b, &f)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return f, fmt.Errorf("failed to read the memory use of a checkpoint: %w", err)
	}
	f.Limit = limit
	return f, nil
}
