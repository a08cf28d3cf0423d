package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
)

// Health finds mounted images whose writes fail. For a healthy image it reads only counters of the kernel, so it causes
// no I/O, and it does not block on a disk that has stopped responding. The zero value is ready. It is not safe for
// concurrent use.
type Health struct {
	Images Images

	watched map[string]*watchedImage // by path
}

// watchedImage is an image with its device.
type watchedImage struct {
	path, device, sequence string

	messages  string     // the counts of ext4's errors and warnings when the last probe began
	probe     chan error // receives the result of the running probe; nil: none runs
	fault     runtime.DiskFault
	completed string // the counts of completed requests
	progress  time.Time
}

// probeWait is how long Check waits for one probe.
const probeWait = 200 * time.Millisecond

// Check returns the faults of those images that are mounted, by path. It forgets all other images.
func (h *Health) Check(images []string) map[string]runtime.DiskFault {
	known := h.watched
	faults := map[string]runtime.DiskFault{}
	h.watched = make(map[string]*watchedImage, len(images))
	for _, image := range images {
		w := known[image]
		// It was attached again.
		if w == nil || w.sequence == "" || w.sequence != readWord("/sys/block", w.device, "diskseq") {
			w = h.watchImage(image, w)
		}
		if w == nil {
			continue
		}
		h.watched[image] = w
		if w.check() != (runtime.DiskFault{}) {
			faults[image] = w.fault
		}
	}
	return faults
}

// watchImage returns nil for an image without a device. It returns old if the kernel does not number the attachments of
// a device, and the device is the same.
func (h *Health) watchImage(image string, old *watchedImage) *watchedImage {
	dev, _ := h.Images.device(image)
	if dev == nil {
		return nil
	}
	defer dev.Close()
	w := &watchedImage{path: image, device: kernelName(dev), messages: "0 0"}
	if w.sequence = readWord("/sys/block", w.device,
		"diskseq"); w.sequence == "" && old != nil && old.device == w.device {
		return old
	}
	return w
}

func readWord(path ...string) string {
	text, _ := os.ReadFile(filepath.Join(path...))
	return strings.TrimSpace(string(text))
}

func (w *watchedImage) check() runtime.DiskFault {
	errs := readWord("/sys/fs/ext4", w.device, "errors_count")
	if errs == "" { // it is not mounted
		return runtime.DiskFault{}
	}
	if !w.fault.ReadOnly {
		w.fault = runtime.DiskFault{}
	}
	// A container can cause warnings by itself, and an old error may be on record, so the counts only call for a probe.
	if messages := errs + " " + readWord("/sys/fs/ext4", w.device, "warning_count"); w.probe == nil &&
		messages != w.messages {
		w.messages = messages
		w.probe = make(chan error, 1)
		go func(result chan<- error) { result <- probeImage(w.path, w.device) }(w.probe)
	}
	if w.probe != nil {
		select {
		case err := <-w.probe:
			w.probe = nil
			if err != nil {
				w.fault = describeFault(w.path, err)
			}
		case <-time.After(probeWait):
		}
	}
	if stalled := w.stalled(); stalled > 0 && w.fault.Reason == "" {
		w.fault = runtime.DiskFault{Reason: "the host's disk does not respond", Stalled: stalled}
	}
	return w.fault
}

// stalled returns for how long the device has had requests in flight and has completed none.
func (w *watchedImage) stalled() time.Duration {
	completed, busy := countRequests(w.device)
	if !busy {
		w.completed = ""
		return 0
	}
	if completed != w.completed {
		w.completed = completed
		w.progress = time.Now()
		return 0
	}
	return time.Since(w.progress)
}

// countRequests returns the counts of a device's completed requests, and whether others are in flight.
func countRequests(device string) (completed string, busy bool) {
	const reads, writes, inFlight = 0, 4, 8 // see block/stat.rst in the kernel's documentation
	stat := strings.Fields(readWord("/sys/block", device, "stat"))
	if len(stat) <= inFlight {
		return "", false
	}
	return stat[reads] + " " + stat[writes], stat[inFlight] != "0"
}

// probeImage changes the time of the image's root directory, which no container sees, and writes all cached data. It
// returns EROFS if the file system accepts no writes until it is mounted again.
func probeImage(image, device string) error {
	options := strings.Fields(readWord("/proc/fs/ext4", device, "options"))
	if slices.ContainsFunc(options,
		func(o string) bool { return o == "ro" || o == "emergency_ro" || o == "shutdown" }) {
		return unix.EROFS
	}
	dev, err := os.Open("/dev/" + device)
	if err != nil {
		return nil // the container has stopped
	}
	defer dev.Close()
	if readWord("/sys/fs/ext4", device, "errors_count") == "" {
		return nil
	}
	root, err := loop.OpenRoot(dev, mountOptions(true))
	if err != nil {
		return nil
	}
	defer root.Close()
	touch := func() error { return errors.Join(unix.Futimes(int(root.Fd()), nil), root.Sync()) }
	err = errors.Join(touch(), unix.Syncfs(int(root.Fd())))
	failsAgain := err != nil && touch() != nil
	if failsAgain || journalAborted(root) {
		return unix.EROFS
	}
	if err != nil {
		return err
	}
	if hostFull(image) { // another caller of syncfs may have taken the error
		return unix.ENOSPC
	}
	return nil
}

// journalAborted starts a transaction that changes nothing. In Debian 12's Linux 6.1, the options of a file system with
// an aborted journal still say "rw", and a change of a time succeeds.
func journalAborted(root *os.File) bool {
	return errors.Is(unix.Fremovexattr(int(root.Fd()), "trusted.vzcluster.absent"), unix.EROFS)
}

// hostFull reports whether an image has holes and the host has no space to fill them.
func hostFull(image string) bool {
	var file unix.Stat_t
	var host unix.Statfs_t
	hasHoles := unix.Stat(image, &file) == nil && file.Blocks*512 < file.Size
	return hasHoles && unix.Statfs(image, &host) == nil && int64(host.Bavail)*host.Bsize < mib
}

func describeFault(image string, err error) runtime.DiskFault {
	f := runtime.DiskFault{Reason: "the host's disk returns errors", ReadOnly: errors.Is(err, unix.EROFS)}
	if hostFull(image) {
		f.Reason = "the host's disk is full"
	}
	if f.ReadOnly {
		f.Reason = fmt.Sprintf("%s, and the file system became read-only", f.Reason)
	}
	return f
}
