package standby

import (
	"context"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
)

// seedImage fills an image that has no data.
func seedImage(ctx context.Context, image *os.File, open func() *os.File) error {
	if data, err := blockcopy.DataExtents(image); err != nil || len(data) > 0 {
		return err
	}
	from := open()
	if from == nil {
		return nil
	}
	defer from.Close()
	if info, err := from.Stat(); err != nil || !info.Mode().IsRegular() { // a device would fill the whole image
		return err
	}
	return copyData(ctx, image, from)
}

// copyData copies the data of a file into an image, as far as the image reaches. The file may change meanwhile: the
// result only spares a later comparison of checksums from sending the blocks that are equal.
func copyData(ctx context.Context, image, from *os.File) error {
	info, err := image.Stat()
	if err != nil {
		return err
	}
	data, err := blockcopy.DataExtents(from)
	if err != nil {
		return err
	}
	defer unix.Fadvise(int(from.Fd()), 0, 0, unix.FADV_DONTNEED)
	var unsynced int64
	for _, e := range data {
		end := min(e.End, info.Size())
		for at := e.Start; at < end; at += checkEvery {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := checkSpace(image.Name()); err != nil {
				return err
			}
			n, err := io.Copy(io.NewOffsetWriter(image, at), io.NewSectionReader(from, at, min(checkEvery, end-at)))
			if unsynced += n; err == nil && unsynced >= syncEvery {
				unsynced = 0
				err = image.Sync()
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}
