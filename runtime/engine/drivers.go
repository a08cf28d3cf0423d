package engine

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

func deviceName(block bool, rdev uint64) string {
	kind := "char"
	if block {
		kind = "block"
	}
	return fmt.Sprintf("%s %d:%d", kind, unix.Major(rdev), unix.Minor(rdev))
}

// driversOf returns the entries of devices that match a device number such as "char 10:229".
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

// drivers lists the devices and file systems that the kernel supports or would load a module for. It ignores missing
// files.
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

// modulesDir returns the module directory of the running kernel.
func modulesDir() string {
	var u unix.Utsname
	if unix.Uname(&u) != nil {
		return ""
	}
	return filepath.Join("/lib/modules", unix.ByteSliceToString(u.Release[:]))
}

// fields yields the fields of each non-empty line of a file.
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
