package transfer

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Volume is a folder beside a layer that is copied with it.
type Volume struct {
	Name string // the same on both sides, without a slash
	Dir  string
}

// beside begins the paths of volumes, as ../NAME/file: no path inside a layer begins so, and the kernel never sees it.
const beside = "../"

// roots are the directories that a pass is about: a layer, and its volumes by name.
type roots struct {
	layer   dir
	volumes map[string]dir
	without []string          // paths that are not looked at
	systems map[uint64]uint64 // by device: the id that a file system keeps when it is mounted anew, as an image is, on another device
}

func openRoots(layer string, volumes []Volume) (roots, error) {
	r := roots{volumes: map[string]dir{}, systems: map[uint64]uint64{}}
	var err error
	if r.layer, err = openRoot(layer); err != nil {
		return r, err
	}
	for _, v := range volumes {
		d, err := openRoot(v.Dir)
		if err != nil {
			return r, errors.Join(err, r.close())
		}
		r.volumes[v.Name] = d
	}
	for _, d := range append(slices.Collect(maps.Values(r.volumes)), r.layer) {
		if err := r.identify(d); err != nil {
			return r, errors.Join(err, r.close())
		}
	}
	return r, nil
}

// identify notes the id of the file system that a directory is on.
func (r roots) identify(d dir) error {
	var st unix.Stat_t
	var fs unix.Statfs_t
	if err := errors.Join(unix.Fstat(d.fd(), &st), unix.Fstatfs(d.fd(), &fs)); err != nil {
		return fmt.Errorf("identify the file system of %s: %w", d.Name(), err)
	}
	id := uint64(uint32(fs.Fsid.Val[0]))<<32 | uint64(uint32(fs.Fsid.Val[1]))
	if id != 0 && !slices.Contains(slices.Collect(maps.Values(r.systems)), id) { // else it has none of its own
		r.systems[st.Dev] = id
	}
	return nil
}

// system is the id of the file system on a device; one that has none is known by the device.
func (r roots) system(device uint64) uint64 {
	if id, ok := r.systems[device]; ok {
		return id
	}
	return device
}

func (r roots) close() error {
	err := r.layer.Close()
	for _, d := range r.volumes {
		err = errors.Join(err, d.Close())
	}
	return err
}

// sync writes out the file systems that they are on.
func (r roots) sync() error {
	err := unix.Syncfs(r.layer.fd())
	for _, d := range r.volumes {
		err = errors.Join(err, unix.Syncfs(d.fd()))
	}
	return err
}

// tops are the paths of the directories themselves.
func (r roots) tops() []string {
	out := []string{"."}
	for _, name := range slices.Sorted(maps.Keys(r.volumes)) {
		out = append(out, beside+name)
	}
	return out
}

func isTop(p string) bool {
	name, ok := strings.CutPrefix(p, beside)
	return p == "." || ok && !strings.Contains(name, "/")
}

// split returns the directory that a path is in, and the path in there.
func (r roots) split(p string) (d dir, rest string, ok bool) {
	name, ok := strings.CutPrefix(p, beside)
	if !ok {
		return r.layer, p, true
	}
	name, rest, below := strings.Cut(name, "/")
	if !below {
		rest = "."
	}
	d, ok = r.volumes[name]
	return d, rest, ok && (below == (rest != "."))
}

// apart says whether two paths are in different directories.
func (r roots) apart(a, b string) bool {
	in, _, _ := r.split(a)
	other, _, _ := r.split(b)
	return in != other
}

// sub opens a directory by its path.
func (r roots) sub(p string) (dir, error) {
	d, rest, ok := r.split(p)
	if !ok {
		return dir{}, unix.ENOENT
	}
	return d.sub(rest)
}

// check returns a path of the stream, if it is a plain one in one of the directories.
func (r roots) check(b []byte) (string, error) {
	p := string(b)
	_, rest, ok := r.split(p)
	if !ok {
		return "", fmt.Errorf("the stream holds the path %.200q, which is of no volume that comes", p)
	}
	_, err := safePath([]byte(rest))
	return p, err
}
