package engine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Need is what a container takes with it: its private layer with the device files in it, volumes, and of a running one its
// memory, open devices and mounted file systems.
func (e *Engine) Need(s runtime.Spec, volumes ...string) (n runtime.Need, err error) {
	id := s.ID
	devices, systems := drivers("/proc", modulesDir())
	uses := func(path, device string) {
		d := runtime.Device{Path: path, Are: driversOf(devices, device)}
		if len(d.Are) > 0 && !slices.ContainsFunc(n.Devices, func(o runtime.Device) bool { return slices.Equal(o.Are, d.Are) }) {
			n.Devices = append(n.Devices, d)
		}
	}
	layer, err := e.Roots.Usage(id)
	if err == nil {
		err = e.deviceFiles(id, uses)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // then it has never been started
		return n, fmt.Errorf("measure the private layer of container %d: %w", id, err)
	}
	if n.Saved, err = diskUse(e.Saved(id)); err != nil {
		return n, fmt.Errorf("measure what container %d keeps: %w", id, err)
	}
	n.Disk = layer.Bytes + n.Saved
	for _, v := range volumes {
		size, err := e.VolumeSize(v)
		if err != nil {
			return n, err
		}
		n.Disk += size
	}
	scan, err := e.Scan(id)
	if errors.Is(err, runtime.ErrNotRunning) {
		return n, nil
	}
	if err != nil {
		return n, err
	}
	for _, p := range scan.Processes {
		for _, f := range p.Files {
			if f.Device != "" {
				uses(f.Target, f.Device)
			}
		}
	}
	for _, m := range scan.Mounts {
		if m.Type == runtime.FiguresFS {
			continue // a host without it has /proc in its place
		}
		kind, _, _ := strings.Cut(m.Type, ".") // "fuse.sshfs" is fuse for the kernel
		if slices.Contains(systems, kind) && !slices.Contains(n.FileSystems, kind) {
			n.FileSystems = append(n.FileSystems, kind)
		}
	}
	identity, err := e.identity(s)
	if err != nil {
		return n, err
	}
	n.Identity = &identity
	if u, err := e.Cgroups.Usage(id); err == nil { // else it has just ended
		n.RAM = u.RAM
		n.Memory, _ = e.footprint(id, true)
	}
	return n, nil
}

// deviceFiles calls visit for each device file in a container's private layer.
func (e *Engine) deviceFiles(id int, visit func(path, device string)) error {
	top, err := e.Roots.Look(id)
	if err != nil {
		return err
	}
	defer top.Close()
	layer := fmt.Sprintf("/proc/self/fd/%d", top.Fd())
	return filepath.WalkDir(layer+"/.", func(path string, d fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err == nil && d.Type()&fs.ModeDevice != 0 && unix.Lstat(path, &st) == nil && st.Rdev != 0 { // 0 is a whiteout
			visit(strings.TrimPrefix(path, layer), deviceName(st.Mode&unix.S_IFMT == unix.S_IFBLK, st.Rdev))
		}
		if errors.Is(err, fs.ErrNotExist) { // it was deleted meanwhile
			return nil
		}
		return err
	})
}

// VolumeSize returns the bytes that the files of a volume take; 0 if this host does not have the volume.
func (e *Engine) VolumeSize(name string) (int64, error) {
	u, err := e.Roots.VolumeUsage(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("measure the volume %s: %w", name, err)
	}
	return u.Bytes, nil
}

// diskUse is how many bytes a folder takes; none if it does not exist.
func diskUse(dir string) (n int64, err error) {
	err = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err == nil {
			err = unix.Lstat(path, &st)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		n += st.Blocks * 512
		return err
	})
	return n, err
}

func deviceName(block bool, rdev uint64) string {
	kind := "char"
	if block {
		kind = "block"
	}
	return fmt.Sprintf("%s %d:%d", kind, unix.Major(rdev), unix.Minor(rdev))
}

// driversOf returns those of a kernel's devices that a device file may stand for, given as "char 10:229".
func driversOf(devices []string, device string) []string {
	major, _, _ := strings.Cut(device, ":")
	match := func(prefix string) (out []string) {
		for _, d := range devices {
			if strings.HasPrefix(d, prefix+" ") {
				out = append(out, d)
			}
		}
		return out
	}
	if exact := match(device); len(exact) > 0 || major == miscDevices {
		return exact
	}
	return match(major)
}

// miscDevices share a major number without sharing a driver.
const miscDevices = "char 10"

// drivers reads which devices and file systems a kernel has, and which it would load a module for. A file that is missing
// says nothing.
func drivers(proc, modules string) (devices, systems []string) {
	kind := "char"
	for f := range fields(filepath.Join(proc, "devices")) {
		switch {
		case f[0] == "Block":
			kind = "block"
		case len(f) == 2 && f[1] != "devices:":
			devices = append(devices, kind+" "+f[0]+" "+f[1])
		}
	}
	for f := range fields(filepath.Join(proc, "misc")) {
		if len(f) == 2 {
			devices = append(devices, miscDevices+":"+f[0]+" "+f[1])
		}
	}
	for f := range fields(filepath.Join(modules, "modules.devname")) { // module, node, c10:229
		if len(f) < 3 || f[0] == "#" || len(f[2]) < 2 {
			continue
		}
		number := strings.NewReplacer("c", "char ", "b", "block ").Replace(f[2][:1]) + f[2][1:]
		for _, name := range []string{path.Base(f[1]), strings.ReplaceAll(f[0], "_", "-")} {
			devices = append(devices, number+" "+name)
		}
	}
	for f := range fields(filepath.Join(proc, "filesystems")) {
		systems = append(systems, f[len(f)-1])
	}
	for f := range fields(filepath.Join(modules, "modules.alias")) { // alias fs-xfs xfs
		if len(f) == 3 && strings.HasPrefix(f[1], "fs-") {
			systems = append(systems, strings.TrimPrefix(f[1], "fs-"))
		}
	}
	slices.Sort(devices)
	slices.Sort(systems)
	return slices.Compact(devices), slices.Compact(systems)
}

// modulesDir is where the running kernel's modules are.
func modulesDir() string {
	var u unix.Utsname
	if unix.Uname(&u) != nil {
		return ""
	}
	return filepath.Join("/lib/modules", unix.ByteSliceToString(u.Release[:]))
}

// fields yields the fields of each line that has any.
func fields(file string) func(yield func([]string) bool) {
	return func(yield func([]string) bool) {
		b, _ := os.ReadFile(file)
		for line := range strings.Lines(string(b)) {
			if f := strings.Fields(line); len(f) > 0 && !yield(f) {
				return
			}
		}
	}
}
