package pages

import (
	"context"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// WriteBack writes the large pages files of a checkpoint to the disk in small steps. A sync alone would fill the disk's
// queue, and the synced writes of running containers would wait behind it. That sync must follow, and reports errors.
func WriteBack(ctx context.Context, images string) {
	defer stall.Exempt(ctx)()                        // it does not depend on the container
	names, _ := fs.Glob(os.DirFS(images), "pages-*") // the pattern is valid
	for _, name := range names {
		if file, err := os.Open(filepath.Join(images, name)); err == nil {
			writeBack(ctx, file)
			file.Close()
		}
	}
}

func writeBack(ctx context.Context, file *os.File) {
	const step = 32 << 20
	size, _ := file.Seek(0, io.SeekEnd) // 0 after an error
	for at := int64(0); at+step <= size && ctx.Err() == nil; at += step {
		_ = unix.SyncFileRange(int(file.Fd()), at, step, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
	}
}
