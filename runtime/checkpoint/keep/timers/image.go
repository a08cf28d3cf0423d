package timers

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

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

// FixImage corrects the timers in the images before a restore. For a suspended container, it adds the time since then
// to CLOCK_BOOTTIME. It may be called again for the next attempt.
func FixImage(images string) error {
	suspended, err := suspendedFor(images)
	if err != nil {
		return err
	}
	if err := advanceBootTime(images, suspended); err != nil {
		return err
	}
	fix := func(image []byte) ([]byte, bool, error) { return fixTimers(image, suspended) }
	return editImage(filepath.Join(images, imagefile.FilesName), originalFilesImage, fix)
}

// editImage replaces a file with the result of edit, which always gets the image that CRIU has written.
func editImage(file string, original checkpoint.File[[]byte], edit func([]byte) ([]byte, bool, error)) error {
	images := filepath.Dir(file)
	b, err := original.Read(images)
	unedited := errors.Is(err, fs.ErrNotExist)
	if unedited {
		b, err = imagefile.Read(file, original.Limit)
	}
	if err != nil {
		return err
	}

	b, changed, err := edit(b)
	if err != nil {
		return err
	}
	if unedited && !changed {
		return nil
	}

	if unedited {
		err = os.Link(file, original.Path(images))
	}
	if err == nil {
		err = os.WriteFile(file+".new", b, 0o644)
	}
	if err == nil { // the name must exist at all times, because advanceBootTime searches for it
		err = os.Rename(file+".new", file)
	}
	if err != nil {
		return fmt.Errorf("failed to edit %s of the checkpoint: %w", filepath.Base(file), err)
	}
	return nil
}

// fixTimers corrects the timers in an image.
func fixTimers(image []byte, suspended time.Duration) (out []byte, changed bool, err error) {
	const filesTimer = 12 // in file_entry
	entries, ok := imagefile.Files.Decode(image)
	for i, entry := range entries {
		ok = ok && entry.Valid()
		entries[i] = entry.Within(filesTimer, func(timer imagefile.Message) imagefile.Message {
			ok = ok && timer.Valid()
			return advanceTimer(fixTimer(timer), suspended)
		})
	}
	if !ok {
		return nil, false, imagefile.Invalid(imagefile.FilesName)
	}
	out = imagefile.Files.Encode(entries...)
	return out, !bytes.Equal(out, image), nil
}

// Fields of a timerfd_entry.
const (
	timerClock, timerTicks, timerFlags = 4, 5, 6
	timerSeconds, timerNanoseconds     = 7, 8
	periodSeconds, periodNanoseconds   = 9, 10
)

// fixTimer changes a timerfd_entry so that CRIU restores it correctly.
func fixTimer(t imagefile.Message) imagefile.Message {
	expired := t.Varint(timerSeconds) == 0 && t.Varint(timerNanoseconds) == 0
	if expired && t.Varint(timerTicks) > 0 { // it fired after Refresh
		t = t.WithVarint(timerSeconds, t.Varint(periodSeconds))
		t = t.WithVarint(timerNanoseconds, t.Varint(periodNanoseconds))
	}
	return t.WithVarint(timerFlags, t.Varint(timerFlags)&^unix.TFD_TIMER_ABSTIME) // the value is the remaining time
}
