package timers

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

// maxEntry limits an entry of CRIU's images, in bytes. It is above imagefile.MaxEntry, which a dump enforces, because
// earlier versions had no such limit.
const maxEntry = 256 << 20

// originalFilesImage is the name of the unmodified image of open files, because a restore may be retried.
const originalFilesImage = "vz-files.img"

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
	const filesTimer = 12 // in file_entry
	file := filepath.Join(images, imagefile.FilesName)
	return editImage(imagefile.Files, file, originalFilesImage, func(entry imagefile.Message) imagefile.Message {
		timer := entry.Bytes(filesTimer)
		switch {
		case !timer.Valid():
			return nil
		case timer == nil:
			return entry
		}
		return entry.Within(filesTimer, func(timer imagefile.Message) imagefile.Message {
			return advanceTimer(fixTimer(timer), suspended)
		})
	})
}

// UndoFix puts back the image of open files that CRIU has written, so that an edit of it lasts.
func UndoFix(images string) error {
	err := os.Rename(filepath.Join(images, originalFilesImage), filepath.Join(images, imagefile.FilesName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// editImage passes the entries of an image through edit, which always gets those that CRIU has written. It returns nil
// for an invalid one. Original is the name under which they are kept.
func editImage(kind imagefile.Magic, file, original string, edit func(imagefile.Message) imagefile.Message) error {
	original = filepath.Join(filepath.Dir(file), original)
	changed := false
	editAll := func(from string, add func(imagefile.Message)) error {
		return kind.Each(from, maxEntry, func(entry imagefile.Message) error {
			edited := edit(entry)
			if edited == nil || !entry.Valid() {
				return imagefile.Invalid(file)
			}
			changed = changed || !bytes.Equal(edited, entry)
			add(edited)
			return nil
		})
	}

	_, err := os.Lstat(original)
	if errors.Is(err, fs.ErrNotExist) {
		if err = editAll(file, func(imagefile.Message) {}); err != nil || !changed {
			return err
		}
		err = os.Link(file, original) // the name must exist at all times, because advanceBootTime searches for it
	}
	if err == nil {
		err = kind.Replace(file, func(add func(imagefile.Message)) error { return editAll(original, add) })
	}
	if err != nil {
		return fmt.Errorf("failed to edit %s of the checkpoint: %w", filepath.Base(file), err)
	}
	return nil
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
