// Package runtimes keeps runc and crun in control of the containers that run inside a container.
//
// Both store the start time of each container's first process, and take the container for stopped if /proc shows
// another. A restore gives every process a new start time. "docker exec" would then fail, and "docker stop" would
// report success while the processes run on. So a restore writes the new times to their state files.
//
// The one rule for callers: no runc or crun may be running in a checkpoint, because it has the old time in its memory.
package runtimes

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// Bounds of a container.
const (
	maxEntries  = 1024    // of all directories that are searched
	maxFileSize = 1 << 20 // bytes
)

// patterns are the paths of the state files below /run. The directory of each has the ID of its container.
var patterns = []string{
	"docker/runtime-runc/*/*/state.json", "containerd/runc/*/*/state.json", "runc/*/state.json", "crun/*/status",
}

// The fields of runc and of crun. Both write them before any text that a user has chosen.
var (
	pidField   = regexp.MustCompile(`"(?:init_process_pid|pid)": ?(\d+)`)
	startField = regexp.MustCompile(`"(?:init_process_start|process-start-time)": ?(\d+)`)
)

// Record is the state file of a running nested container.
type Record struct {
	Path string `json:"path"` // relative to /run
	PID  int    `json:"pid"`  // of its first process, as the container's init sees it
}

var image = checkpoint.File[[]Record]{
	Name:     "vz-runtimes.img",
	Limit:    maxEntries << 10,
	Encoding: checkpoint.StrictJSON[[]Record](),
	Validate: func(all []Record) error {
		if slices.ContainsFunc(all, Record.isUnknown) {
			return errors.New("it names a file that belongs to no container runtime")
		}
		return nil
	},
}

func (r Record) isUnknown() bool {
	return path.Clean(r.Path) != r.Path || !slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, r.Path) // the pattern is valid
		return matches
	})
}

// IsRuntime reports whether a process with this name is runc or crun, also while it becomes a nested process.
func IsRuntime(name string) bool {
	return name == "runc" || name == "crun" || strings.HasPrefix(name, "runc:[")
}

// Guest describes a container with the IDs of the host.
type Guest struct {
	Init int
	PIDs []int
	Root uint32 // its root user
}

// Find returns the records whose processes run.
func (g Guest) Find() (found []Record, err error) {
	run, err := openOwn(g.Init, "/run")
	if err != nil { // then no runtime has its state there
		return nil, nil
	}
	defer unix.Close(run)
	left := maxEntries
	var names []string
	for _, pattern := range patterns {
		names = append(names, glob(run, pattern, &left)...)
	}
	if left < 0 {
		return nil, fmt.Errorf("its container runtimes have more than %d entries in /run; remove some", maxEntries)
	}
	if len(names) == 0 {
		return nil, nil
	}

	hostPIDs := g.hostPIDs()
	for _, name := range names {
		text, _ := g.read(run, name) // its container then counts as one of an unknown runtime
		pid := int(number(pidField, text))
		if hostPIDs[pid] == 0 {
			continue
		}
		if started, err := g.startTime(hostPIDs[pid]); err == nil && started == number(startField, text) {
			found = append(found, Record{name, pid})
		}
	}
	return found, nil
}

// Save adds the result of Find to the checkpoint in the directory images.
func Save(all []Record, images string) error {
	if len(all) == 0 {
		return nil
	}
	return image.Write(images, all)
}

// Renew writes the start times of restored processes to the state files that the checkpoint in images lists.
func (g Guest) Renew(images string) error {
	all, err := image.Read(images)
	if err != nil || len(all) == 0 {
		return err
	}
	run, err := openOwn(g.Init, "/run")
	if err != nil {
		return fmt.Errorf("failed to open /run of the container: %w", err)
	}
	defer unix.Close(run)
	hostPIDs := g.hostPIDs()
	for _, r := range all {
		if err := g.renew(run, r.Path, hostPIDs[r.PID]); err != nil {
			return fmt.Errorf("failed to update /run/%s in the container: %w", r.Path, err)
		}
	}
	return nil
}

func (g Guest) renew(run int, name string, pid int) error {
	if pid == 0 {
		return unix.ESRCH
	}
	started, err := g.startTime(pid)
	if err != nil {
		return err
	}
	text, err := g.read(run, name)
	if err != nil {
		return err
	}
	at := startField.FindSubmatchIndex(text)
	if at == nil {
		return errors.New("it has no start time")
	}
	text = slices.Concat(text[:at[2]], strconv.AppendInt(nil, started, 10), text[at[3]:])

	f, err := g.open(run, name, unix.O_WRONLY)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.Write(text); err != nil {
		return err
	}
	return f.Truncate(int64(len(text)))
}

func (g Guest) hostPIDs() map[int]int {
	found := map[int]int{}
	for _, pid := range g.PIDs {
		found[proc.Status(pid).OuterPID()] = pid
	}
	delete(found, 0) // those that have exited
	return found
}

// startTime returns the ticks that /proc/PID/stat shows in the container. The kernel adds the offset of the reader's
// time namespace before it rounds, so our own /proc could be off by one.
func (g Guest) startTime(pid int) (int64, error) {
	kernel, err := taskinfo.Open()
	if err != nil {
		return 0, err
	}
	v := kernel.View()
	started := time.Duration(v.Follow(kernel.Task(v, pid), "task_struct.start_boottime"))
	return int64((started + proc.BootTimeOffset(g.Init)) / proc.ClockTick), v.Err
}

// number returns the first value of a field, or -1.
func number(field *regexp.Regexp, text []byte) int64 {
	match := field.FindSubmatch(text)
	if match == nil {
		return -1
	}
	n, _ := strconv.ParseInt(string(match[1]), 10, 64) // the largest value matches no process
	return n
}

const confined = unix.RESOLVE_BENEATH | unix.RESOLVE_NO_XDEV

// openOwn opens a directory of a container, unless a file server of the container could block a lookup in it.
func openOwn(init int, dir string) (int, error) {
	mounts, err := proc.Mounts(init)
	if err != nil {
		return -1, err
	}
	if proc.ServedAmong(mounts).Covers(dir) {
		return -1, unix.EXDEV
	}
	root, err := unix.Open(proc.Path(init, "root"), unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(root)
	return proc.OpenAt(root, dir, unix.O_PATH|unix.O_DIRECTORY, unix.RESOLVE_IN_ROOT)
}

// glob replaces each element "*" of a pattern by the directories that exist. It ends when left is negative.
func glob(top int, pattern string, left *int) (names []string) {
	parent, rest, hasWildcard := strings.Cut(pattern, "/*/")
	if !hasWildcard {
		return []string{pattern}
	}
	dir, err := proc.OpenAt(top, parent, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOATIME, confined)
	if err != nil {
		return nil
	}
	defer unix.Close(dir)
	for e := range proc.DirEntries(dir, make([]byte, 4<<10)) {
		if *left--; *left < 0 {
			break
		}
		if e.Kind == unix.DT_DIR && e.Name != "*" {
			names = append(names, glob(top, path.Join(parent, e.Name, rest), left)...)
		}
	}
	return names
}

// open opens a regular file that belongs to the container's root user, as that user.
func (g Guest) open(dir int, name string, mode int) (f *os.File, err error) {
	handle, err := proc.OpenAt(dir, name, unix.O_PATH, confined)
	if err != nil {
		return nil, err
	}
	defer unix.Close(handle)
	var st unix.Stat_t
	if err := unix.Fstat(handle, &st); err != nil {
		return nil, err
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG || st.Uid != g.Root || st.Size > maxFileSize {
		return nil, errors.New("it is not a small regular file of the container's root user")
	}
	err = osthread.RunAsOwner(g.Root, func() (err error) {
		f, err = os.OpenFile("/proc/self/fd/"+strconv.Itoa(handle), mode|unix.O_NONBLOCK|unix.O_NOATIME, 0)
		return err
	})
	return f, err
}

func (g Guest) read(dir int, name string) ([]byte, error) {
	f, err := g.open(dir, name, unix.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxFileSize))
}
