package ploop

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/template"
)

const (
	rootDisk   = "root.hdd" // the directory of the root disk; in OpenVZ 6 also the name of its base image
	areaConfig = "ve.conf"  // since OpenVZ 7
	maxText    = 1 << 20    // bytes of a descriptor or a configuration
	maxFiles   = 2 * maxImages
)

// AreaOf returns the directory of the private area if an entry of an archive is a part of a root disk.
func AreaOf(name string) (dir string, is bool) {
	dir, _, is = strings.Cut("/"+name+"/", "/"+rootDisk+"/")
	return path.Clean(strings.TrimPrefix(dir, "/")), is || name == descriptorFile
}

// IsArea reports whether source is the directory of a private area with a root disk, or that of the disk itself.
func IsArea(source string) bool {
	has := func(name string) bool {
		_, err := os.Lstat(filepath.Join(source, name))
		return err == nil
	}
	// The files of a container may have any name.
	return !has("sbin") && (has(rootDisk) || has(descriptorFile))
}

// area is a private area. It opens no file outside of it.
type area struct {
	names []string            // of all files that are not empty
	root  *os.Root            // nil for an archive
	files map[string]*os.File // the open files, or those that were extracted
	disk  string              // the directory of the descriptor
}

// openArea opens the directory source, or extracts what may be needed from the directory dir of the archive source.
func openArea(ctx context.Context, source, dir string) (a *area, err error) {
	a = &area{files: map[string]*os.File{}, disk: rootDisk}
	if IsArea(source) {
		err = a.list(source)
	} else {
		err = template.Walk(ctx, source, func(entry string, h *tar.Header, in *tarfile.Reader) error {
			if name, inside := template.Below(dir, entry); inside {
				return a.extract(name, h, in)
			}
			return nil
		})
	}
	if err != nil {
		a.close()
		return nil, err
	}
	if !slices.ContainsFunc(a.names, func(name string) bool { return path.Dir(name) == rootDisk }) {
		a.disk = "."
	}
	return a, nil
}

func (a *area) list(source string) (err error) {
	if a.root, err = os.OpenRoot(source); err != nil {
		return err
	}
	return fs.WalkDir(a.root.FS(), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		if info, err := e.Info(); err != nil || info.Size() > 0 {
			a.names = append(a.names, name)
		}
		return nil
	})
}

func (a *area) extract(name string, h *tar.Header, in *tarfile.Reader) error {
	if h.Size > 0 || h.Linkname != "" {
		a.names = append(a.names, name)
	}
	needed := path.Dir(name) == "." || path.Dir(name) == rootDisk || name == template.OpenVZConfig
	if !needed || h.Typeflag != tar.TypeReg {
		return nil
	}
	if len(a.files) == maxFiles {
		return fmt.Errorf("it has more than %d files beside the images; unpack it, and import the directory", maxFiles)
	}
	f, err := tempFile()
	if err != nil {
		return err
	}
	if earlier := a.files[name]; earlier != nil { // as in tar, the later entry wins
		earlier.Close()
	}
	a.files[name] = f
	in.PunchZeros = true
	return in.Extract(f)
}

// open returns a regular file, which stays open until close.
func (a *area) open(name string) (*os.File, fs.FileInfo, error) {
	if a.files[name] == nil && a.root != nil {
		// Opening a device may have effects, and opening a FIFO may block.
		if info, err := a.root.Stat(name); err == nil && info.Mode().IsRegular() {
			f, err := a.root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
			if err != nil {
				return nil, nil, err
			}
			a.files[name] = f
		}
	}
	f := a.files[name]
	if f == nil {
		return nil, nil, fmt.Errorf("%s is missing, or is no regular file within the private area; %s", name, copyAgain)
	}
	info, err := f.Stat()
	return f, info, err
}

func (a *area) close() {
	for _, f := range a.files {
		f.Close()
	}
	if a.root != nil {
		a.root.Close()
	}
}

func (a *area) read(name string) ([]byte, error) {
	f, info, err := a.open(name)
	if err != nil {
		return nil, err
	}
	if info.Size() > maxText {
		return nil, fmt.Errorf("%s is damaged: it has more than %d bytes; %s", name, maxText, copyAgain)
	}
	return io.ReadAll(io.NewSectionReader(f, 0, maxText))
}

// config returns the container's configuration, or nil. It ignores a link, which may lead to the old host's /etc/vz.
func (a *area) config() ([]byte, error) {
	for _, name := range []string{template.OpenVZConfig, areaConfig} {
		if _, _, err := a.open(name); err == nil {
			return a.read(name)
		}
	}
	return nil, nil
}

func (a *area) descriptor() (*descriptor, error) {
	text, err := a.read(path.Join(a.disk, descriptorFile))
	if err == nil {
		return parseDescriptor(text)
	}
	for _, name := range []string{rootDisk, "root.hds"} { // a qcow2 image needs no descriptor
		if _, unusable := a.image(layer{file: name}, 0); errors.Is(unusable, errQcow2) {
			return nil, unusable
		}
	}
	return nil, err
}

// image opens an image of a disk that has diskSize bytes.
func (a *area) image(l layer, diskSize int64) (*image, error) {
	f, info, err := a.open(path.Join(a.disk, l.file))
	if err != nil {
		return nil, err
	}
	m := &image{name: l.file, file: io.NewSectionReader(f, 0, info.Size())}
	before := stampOf(f)
	m.changed = func() bool { return stampOf(f) != before }
	if l.raw {
		return m, m.readRaw(diskSize)
	}
	return m, m.readHeader()
}

// stamp shows whether an image has been used. OpenVZ's kernel marks the header, but may write past the file system.
type stamp struct {
	header   [headerSize]byte
	modified int64
}

func stampOf(f *os.File) (s stamp) {
	_, _ = f.ReadAt(s.header[:], 0) // readHeader reports a short file
	if info, err := f.Stat(); err == nil {
		s.modified = info.ModTime().UnixNano()
	}
	return s
}

// others returns the files that are neither a part of the disk nor the records that OpenVZ keeps for itself.
func (a *area) others(d *descriptor) []string {
	known := []string{areaConfig, template.OpenVZConfig, "Snapshots.xml", path.Join(a.disk, descriptorFile)}
	for _, m := range d.Images {
		known = append(known, path.Join(a.disk, localName(m.File)))
	}
	return slices.DeleteFunc(slices.Clone(a.names), func(name string) bool {
		top, _, _ := strings.Cut(strings.TrimPrefix(name, rootDisk+"/"), "/")
		return slices.Contains(known, name) || top == "templates" || strings.HasPrefix(top, ".")
	})
}

// tempDir avoids /tmp, which is often in memory.
func tempDir() string { return cmp.Or(os.Getenv("TMPDIR"), "/var/tmp") }

// tempFile returns a new file without a name.
func tempFile() (*os.File, error) {
	f, err := os.CreateTemp(tempDir(), "vzcluster-import-")
	if err != nil {
		return nil, fmt.Errorf("failed to create a temporary file; set TMPDIR to another directory: %w", err)
	}
	if err := os.Remove(f.Name()); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}
