package ceph

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// countingRBD gives each mapping the next number.
const countingRBD = `#!/bin/sh
case "$*" in
*" map "*) echo >>"$0.maps"; echo "/dev/rbd$(wc -l <"$0.maps")" ;;
*" info "*) cat "$0.info" ;;
esac
`

func TestMappingWithoutItsParentIsRepeated(t *testing.T) {
	const (
		none    = "(no parent image)\n"
		leaving = "snap_name s\noverlap 0\n\nsnap_name r\noverlap 4096\n"
		whole   = "snap_name s\noverlap 4096\n"
		clone   = `{"parent": {"overlap": 4096}}`
	)
	defer func(was string) { kernelDevices = was }(kernelDevices)
	for name, c := range map[string]struct {
		info     string
		mappings []string
		want     string
	}{
		"no clone":    {"{}", []string{none}, "/dev/rbd1"},
		"a clone":     {clone, []string{whole}, "/dev/rbd1"},
		"lost twice":  {clone, []string{none, leaving, whole}, "/dev/rbd3"},
		"always lost": {clone, []string{none, none, none}, ""},
	} {
		dir := t.TempDir()
		kernelDevices = dir
		t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
		testenv.Must(t, os.WriteFile(filepath.Join(dir, "rbd"), []byte(countingRBD), 0o755))
		testenv.Must(t, os.WriteFile(filepath.Join(dir, "rbd.info"), []byte(c.info), 0o600))
		for i, parent := range c.mappings {
			device := filepath.Join(dir, strconv.Itoa(i+1))
			testenv.Must(t, os.Mkdir(device, 0o700))
			testenv.Must(t, os.WriteFile(filepath.Join(device, "parent"), []byte(parent), 0o600))
		}
		device, err := client{}.mapWhole(t.Context(), "rbd/disk", "")
		if device != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%s: got %q (%v), want %q", name, device, err, c.want)
		}
	}
}
