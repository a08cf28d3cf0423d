package tmpfs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Saver writes the passes of one checkpoint. After any number of calls of Round, a dump calls Open, then Save and
// SaveCovered in any order, and then Finish. After an error only Close may be called.
type Saver struct {
	mu      sync.Mutex // serializes Save and SaveCovered
	seed    uint64
	prefix  string // of temporary names
	watcher writeWatcher
	passes  int

	uid       uint32
	pids      []int
	mounts    map[uint64][]proc.Mount // by device
	systems   map[uint64]*fileSystem  // those that could be opened, by device
	numbered  map[uint64]bool         // see numberedDevices
	unmounted []uint64                // devices that the next pass removes
}

// fileSystem is a tmpfs or ramfs. Its views keep its device number from being reused.
type fileSystem struct {
	mount   proc.Mount // any of its mounts
	options string
	minor   uint32 // the device number that a restore asks for, or 0
	views   []*view
	sent    *tree  // nil if the builder does not have the file system
	counter uint64 // the highest inode number that the builder was told to keep
}

func (fs *fileSystem) isTmpfs() bool { return fs.mount.FSType == "tmpfs" }

// NewSaver returns a Saver that has written no pass.
func NewSaver() *Saver {
	return &Saver{seed: rand.Uint64(), prefix: fmt.Sprintf(".vz-%x-", rand.Uint64()), systems: map[uint64]*fileSystem{}}
}

// Round writes a pass over a running container.
func (s *Saver) Round(ctx context.Context, ct runtime.Checkpoint, init int, w io.Writer) (runtime.TmpfsRound, error) {
	pids, err := ct.PIDs()
	if err != nil {
		return runtime.TmpfsRound{}, err
	}
	if _, err := s.Open(ct, init, pids); err != nil {
		return runtime.TmpfsRound{}, err
	}
	p := s.newPass(ctx, w, false)
	err = p.write(slices.Collect(maps.Values(s.systems)))
	return runtime.TmpfsRound{Sent: p.out.written, Left: p.left}, err
}

// Open finds the file systems for the next pass. It returns the external resources that name them to CRIU.
func (s *Saver) Open(ct runtime.Checkpoint, init int, pids []int) (external []string, err error) {
	s.uid = ct.UID
	s.pids = pids
	if s.mounts, err = findMounts(ct, init, pids); err != nil {
		return nil, err
	}
	if len(s.mounts) > maxFileSystems {
		return nil, fmt.Errorf("the container has more than %d tmpfs file systems; unmount some", maxFileSystems)
	}
	if s.numbered, err = numberedDevices(init); err != nil {
		return nil, err
	}

	for device, fs := range s.systems {
		mounted := s.mounts[device]
		shows := func(v *view, top string) bool { return v.path == top }
		if slices.EqualFunc(fs.views, topDirectories(mounted), shows) && fs.options == mountOptions(mounted[0], s.uid) {
			continue
		}
		closeViews(fs.views)
		delete(s.systems, device)
		s.unmounted = append(s.unmounted, device)
	}

	external = []string{Extension}
	for device, mounted := range s.mounts {
		if s.systems[device] == nil {
			views := openViews(mounted)
			if views == nil {
				continue // CRIU uncovers it for SaveCovered
			}
			s.systems[device] = s.newFileSystem(device, views)
		}
		external = append(external, externalKey(device))
	}
	return external, nil
}

func (s *Saver) newFileSystem(device uint64, views []*view) *fileSystem {
	m := s.mounts[device][0]
	fs := &fileSystem{mount: m, options: mountOptions(m, s.uid), views: views}
	if s.numbered[device] {
		fs.minor = uint32(m.Minor)
	}
	return fs
}

// Save adds the last pass over the file systems that Open has named to a checkpoint.
func (s *Saver) Save(images string) error {
	return s.save(images, slices.Collect(maps.Values(s.systems)))
}

// SaveCovered adds a file system that Open could not reach. Root is a descriptor of its root directory.
func (s *Saver) SaveCovered(images string, root int) error {
	var st unix.Stat_t
	if err := unix.Fstat(root, &st); err != nil {
		return fmt.Errorf("failed to examine a covered tmpfs: %w", err)
	}
	device := deviceOf(unix.Major(st.Dev), unix.Minor(st.Dev))
	if s.mounts[device] == nil {
		return errors.New("the container has a tmpfs that cannot be saved; restart it")
	}
	return s.save(images, []*fileSystem{s.newFileSystem(device, []*view{{root, "."}})})
}

// CreatePass creates the file of a checkpoint that holds the next pass.
func (s *Saver) CreatePass(images string) (*os.File, error) {
	return os.OpenFile(passPath(images, s.passes), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
}

func (s *Saver) save(images string, systems []*fileSystem) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	image, err := s.CreatePass(images)
	if err != nil {
		return err
	}
	err = s.newPass(context.Background(), image, true).write(systems)
	return errors.Join(err, image.Close())
}

// Finish records in a checkpoint that it has all passes.
func (s *Saver) Finish(images string, devices runtime.TmpfsDevices) error {
	saved := summary{Passes: s.passes}
	for _, fs := range s.systems {
		if fs.minor == 0 {
			continue
		}
		saved.Minors = append(saved.Minors, fs.minor)
		if err := pin(devices, fs.views[0]); err != nil {
			return err
		}
	}
	return summaryImage.Write(images, saved)
}

// Close releases the file systems.
func (s *Saver) Close() {
	for _, fs := range s.systems {
		closeViews(fs.views)
	}
	go s.watcher.close() // it waits for the kernel
}
