package guest

import (
	_ "embed" // the generator
	"io/fs"
	"regexp"
	"slices"
)

// procScript is the body of a systemd generator that binds the container's files into the /proc of services.
//
//go:embed procfiles.sh
var procScript string

// dropsProcMounts matches the library of systemd 247 to 253. These versions give a sandbox a new /proc without the
// mounts of the old one.
var dropsProcMounts = regexp.MustCompile(`/libsystemd-shared-(24[7-9]|25[0-3])\b`)

// procGenerator returns the generator of procScript if the guest's systemd needs it.
func procGenerator(root fs.FS) []File {
	for _, dir := range []string{
		"lib", "usr/lib", "usr/lib64", "usr/lib/aarch64-linux-gnu", "usr/lib/x86_64-linux-gnu",
	} {
		if slices.ContainsFunc(glob(root, dir+"/systemd/libsystemd-shared-*"), dropsProcMounts.MatchString) {
			return []File{{"run/systemd/system-generators/vzcluster-proc", "#!/bin/sh\n" + header + procScript, 0o755}}
		}
	}
	return nil
}
