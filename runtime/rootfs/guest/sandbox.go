package guest

import (
	_ "embed" // the generator
	"io/fs"
	"path"
	"regexp"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// relaxedOptions are the sandbox options of systemd with which a service cannot migrate live.
var relaxedOptions = []string{"PrivateUsers"}

// relaxScript is the body of a systemd generator. systemd runs it at the boot and at each reload, so it also covers the
// packages that are installed later.
//
//go:embed relax.sh
var relaxScript string

// relaxDropIn is the name of the generator's drop-ins. It sorts before "00-", so the owner's drop-ins override it.
const relaxDropIn = "0-vzcluster.conf"

// UnitFiles returns the files that change the units of systemd, apart from those of NetworkFiles.
func UnitFiles(root fs.FS, s runtime.Spec) (files []File) {
	if !s.Systemd {
		return nil
	}
	if !s.FullSandboxes {
		variables := "pattern='" + strings.Join(relaxedOptions, "|") + "'\ndrop_in=" + relaxDropIn + "\n\n"
		script := "#!/bin/sh\n" + header + variables + relaxScript
		files = append(files, File{"run/systemd/system-generators/vzcluster-relax", script, 0o755})
	}

	// LXC's images have a copy of this unit without its condition. It would be restarted forever.
	if _, replaced := read(root, "etc/systemd/system/getty@.service"); replaced {
		const condition = header + "[Unit]\nConditionPathExists=/dev/%I\n"
		files = append(files, File{"run/systemd/system/getty@.service.d/0-vzcluster.conf", condition, 0o644})
	}
	files = append(files, procGenerator(root)...)
	return append(files, tmpSize(root, s.Limits.RAM)...)
}

// tmpSize makes the size=50% of the distribution's tmp.mount refer to the container's memory. The kernel would take
// the host's, so filling /tmp would kill processes.
func tmpSize(root fs.FS, ram int64) []File {
	unit, _ := read(root, "usr/lib/systemd/system/tmp.mount")
	options := regexp.MustCompile(`(?m)^(Options=.*\bsize=)50%%?(.*)$`).FindStringSubmatch(unit)
	fstab, _ := read(root, "etc/fstab")
	inFstab := regexp.MustCompile(`(?m)^\s*[^#\s]+\s+/tmp/?\s`).MatchString(fstab)
	_, err := fs.Lstat(root, "etc/systemd/system/tmp.mount")
	ownerDefinesIt := inFstab || err == nil
	if options == nil || ram == 0 || ownerDefinesIt {
		return nil
	}
	content := header + "[Mount]\n" + options[1] + strconv.FormatInt(ram/2, 10) + options[2] + "\n"
	return []File{{"run/systemd/system/tmp.mount.d/0-vzcluster.conf", content, 0o644}}
}

// serviceDir matches the drop-in directory of a service. The name is shown on a terminal.
var serviceDir = regexp.MustCompile(`^[\w:.@\\-]+\.service\.d$`)

// RelaxedUnits returns the sandbox options that are turned off in a running container, by unit.
func RelaxedUnits(root fs.FS) map[string][]string {
	units := map[string][]string{}
	for _, dir := range glob(root, "run/systemd/generator/*.service.d") {
		if !serviceDir.MatchString(path.Base(dir)) {
			continue
		}
		unit := strings.TrimSuffix(path.Base(dir), ".d")
		text, _ := read(root, path.Join(dir, relaxDropIn))
		for _, option := range relaxedOptions {
			if strings.Contains(text, "\n"+option+"=no\n") {
				units[unit] = append(units[unit], option)
			}
		}
	}
	return units
}
