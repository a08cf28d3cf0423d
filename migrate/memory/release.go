package memory

import (
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// Deleting a pages file takes about 0.3 s of CPU time per GiB, just when the resumed container has to catch up.
const (
	releaseStep  = 32 << 20 // bytes that are freed at once
	releasePause = 5        // times the duration of a step
)

// RemoveGradually calls remove, which deletes an images directory. Large pages files lose their names at once, but
// their space is freed in the background, at a low rate. The kernel frees the rest if the process exits.
func RemoveGradually(images string, remove func() error) error {
	names, _ := filepath.Glob(filepath.Join(images, "pages-*.img")) // without a match, remove frees everything
	var held []*os.File
	for _, name := range names {
		if info, err := os.Lstat(name); err == nil && info.Size() > releaseStep {
			if f, err := os.OpenFile(name, os.O_WRONLY, 0); err == nil {
				held = append(held, f)
			}
		}
	}
	err := remove()
	if len(held) > 0 {
		go func() {
			for _, f := range held {
				release(f)
			}
		}()
	}
	return err
}

// release empties and closes a file. It only closes one that still has a name.
func release(f *os.File) {
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Sys().(*syscall.Stat_t).Nlink != 0 {
		return
	}
	for size := info.Size(); size > 0 && err == nil; {
		began := time.Now()
		size = max(0, size-releaseStep)
		err = f.Truncate(size)
		time.Sleep(releasePause * time.Since(began))
	}
}
