// Package bpffs mounts the BPF file system in which the agent pins the programs and maps that must outlive it.
//
// The one rule for callers: begin the names of your pins with a prefix of your own, because the directory is shared.
package bpffs

import (
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// mounting keeps a second mount from hiding the first.
var mounting sync.Mutex

// Mount creates a directory and mounts a BPF file system on it (idempotent).
func Mount(dir string) error {
	mounting.Lock()
	defer mounting.Unlock()
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) == nil && st.Type == unix.BPF_FS_MAGIC {
		return nil
	}
	err := os.MkdirAll(dir, 0o755) // containers need the directory above, and the mount has a mode of its own
	if err == nil {
		err = unix.Mount("bpf", dir, "bpf", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "mode=700")
	}
	if err != nil {
		return fmt.Errorf("failed to mount a BPF file system on %s: %w", dir, err)
	}
	return nil
}
