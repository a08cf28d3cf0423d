package timers

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

// maxFilesImg limits CRIU's image of open files, in bytes.
const maxFilesImg = 256 << 20

// originalFilesImage keeps the unmodified image, because a restore may be retried.
var originalFilesImage = checkpoint.File[[]byte]{
	Name:     "vz-files.img",
	Limit:    maxFilesImg,
	Required: true,
	Encoding: checkpoint.Bytes(),
}

// FixImage corrects the timers in the images before a restore. It is idempotent.
func FixImage(images string) error {
	file := filepath.Join(images, imagefile.FilesName)
	b, err := originalFilesImage.Read(images)
	unedited := errors.Is(err, fs.ErrNotExist)
	if unedited {
		b, err = imagefile.Read(file, maxFilesImg)
	}
	if err != nil {
		return err
	}

	b, changed, err := fixTimers(b)
	if err != nil {
		return err
	}
	if unedited && !changed {
		return nil
	}

	if unedited {
		err = os.Rename(file, originalFilesImage.Path(images))
	}
	if err == nil {
		err = os.WriteFile(file, b, 0o644)
	}
	if err != nil {
		return fmt.Errorf("failed to edit the checkpoint's open files: %w", err)
	}
	return nil
}

// fixTimers corrects the timers in an image.
func fixTimers(image []byte) (out []byte, changed bool, err error) {
	const filesTimer = 12 // in file_entry
	entries, ok := imagefile.Files.Decode(image)
	for i, entry := range entries {
		ok = ok && entry.Valid()
		entries[i] = entry.Within(filesTimer, func(timer imagefile.Message) imagefile.Message {
			ok = ok && timer.Valid()
			return fixTimer(timer)
		})
	}
	if !ok {
		return nil, false, imagefile.Invalid(imagefile.FilesName)
	}
	out = imagefile.Files.Encode(entries...)
	return out, !bytes.Equal(out, image), nil
}

// fixTimer changes a timerfd_entry so that CRIU restores it correctly.
func fixTimer(t imagefile.Message) imagefile.Message {
	const ticks, flags, vsec, vnsec, isec, insec = 5, 6, 7, 8, 9, 10
	if t.Varint(vsec) == 0 && t.Varint(vnsec) == 0 && t.Varint(ticks) > 0 { // it fired after Refresh
		t = t.WithVarint(vsec, t.Varint(isec)).WithVarint(vnsec, t.Varint(insec))
	}
	return t.WithVarint(flags, t.Varint(flags)&^unix.TFD_TIMER_ABSTIME) // the value is the remaining time
}
