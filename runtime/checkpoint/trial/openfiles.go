package trial

import (
	"fmt"
	"path"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/overlays"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Field numbers of CRIU's messages.
const (
	filesRegular, filesInotify                  = 3, 13      // file_entry
	regularFlags, regularName, regularMount     = 2, 6, 7    // reg_file_entry
	regularSize, regularMode                    = 8, 10      // reg_file_entry
	inotifyWatches, watchHandle                 = 5, 7       // inotify_file_entry, inotify_wd_entry
	handlePath, handleMount                     = 4, 5       // fh_entry
	mountID, mountDevice, mountRoot, mountPoint = 2, 3, 6, 7 // mnt_entry
)

// The mounts and the open files of a trial may each take maxOpenFiles bytes. A file takes perFile besides its path.
const (
	maxOpenFiles = 16 << 20
	perFile      = 128
)

// openFile is a file that a restore opens by its name.
type openFile struct {
	path    string
	mode    uint32 // st_mode; 0 for a file that is only watched
	size    int64  // bytes
	written bool   // it is open for writing
}

// openFiles holds the files of a checkpoint by device. Their paths begin at the root of the file system.
type openFiles map[uint64][]openFile

// readOpenFiles reads the open, mapped and watched files of a checkpoint.
func readOpenFiles(images string) (openFiles, error) {
	mounts, err := readMounts(images)
	if err != nil {
		return nil, err
	}

	uppers, err := overlays.Load(images)
	if err != nil {
		return nil, err
	}

	files := openFiles{}
	type key struct {
		mount uint64
		openFile
	}
	seen := map[key]bool{}
	bound := budget.Of(maxOpenFiles, 0)
	add := func(mount uint64, f openFile) {
		size := perFile + len(f.path) + len(mounts[mount].Bytes(mountRoot))
		if !seen[key{mount, f}] && bound.Spend("the paths of the open files", size) == nil {
			seen[key{mount, f}] = true
			files.add(mounts[mount], f)
		}
	}
	file := filepath.Join(images, imagefile.FilesName)
	err = imagefile.Files.Each(file, imagefile.MaxEntry, func(entry imagefile.Message) error {
		if regular := entry.Bytes(filesRegular); regular != nil {
			add(uint64(protowire.DecodeZigZag(regular.Varint(regularMount))), openFile{
				path:    string(regular.Bytes(regularName)),
				mode:    uint32(regular.Varint(regularMode)),
				size:    int64(regular.Varint(regularSize)),
				written: regular.Varint(regularFlags)&unix.O_ACCMODE != unix.O_RDONLY,
			})
		}
		for _, watch := range entry.Bytes(filesInotify).All(inotifyWatches) {
			handle := watch.Bytes(watchHandle)
			add(handle.Varint(handleMount), openFile{path: string(handle.Bytes(handlePath))})
		}
		return bound.Err()
	})
	if err != nil {
		return nil, fmt.Errorf("failed to read the open files of the checkpoint: %w", err)
	}
	for _, o := range uppers { // a file of a nested overlay needs its stub in the upper layer
		for _, f := range files[o.Device] {
			f.path = path.Join(o.Upper, f.path)
			add(uint64(o.Store), f)
		}
	}
	return files, bound.Err()
}

// readMounts returns the mounts of all namespaces by their IDs.
func readMounts(images string) (map[uint64]imagefile.Message, error) {
	mounts := map[uint64]imagefile.Message{}
	names, err := imagesNamed(images, "mountpoints-*.img")
	if err != nil {
		return nil, err
	}
	bound := budget.Of(maxOpenFiles, 0)
	for _, name := range names {
		err := imagefile.Mounts.Each(name, imagefile.MaxEntry, func(m imagefile.Message) error {
			mounts[m.Varint(mountID)] = m
			return bound.Spend("the mounts", len(m))
		})
		if err != nil {
			return nil, fmt.Errorf("failed to read the mounts of the checkpoint: %w", err)
		}
	}
	return mounts, nil
}

// add takes a file whose path is that in the namespace of its mount.
func (files openFiles) add(mount imagefile.Message, f openFile) {
	rest, below := cutDir(f.path, string(mount.Bytes(mountPoint)))
	if mount == nil || !below {
		return
	}
	f.path = path.Join(string(mount.Bytes(mountRoot)), rest)
	device := mount.Varint(mountDevice)
	files[device] = append(files[device], f)
}

// in returns the files that a mount of the host shows, with paths that are relative to it.
func (files openFiles) in(m *mountinfo.Info) (shown []openFile) {
	for _, f := range files[proc.Mount{Info: m}.Device()] {
		if rest, below := cutDir(f.path, m.Root); below {
			f.path = rest
			shown = append(shown, f)
		}
	}
	return shown
}

// cutDir returns name relative to dir, and "." for dir itself. It reports false if name is outside.
func cutDir(name, dir string) (string, bool) {
	if name == dir {
		return ".", true
	}
	return strings.CutPrefix(name, strings.TrimSuffix(dir, "/")+"/")
}
