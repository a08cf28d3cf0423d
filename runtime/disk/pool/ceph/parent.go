package ceph

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// kernelDevices has a directory for each mapping, named after its number. Tests replace it.
var kernelDevices = "/sys/bus/rbd/devices"

// mapAttempts limits the mappings of an image that lose its parent.
const mapAttempts = 3

// mapWhole returns a device that has all data of an image. It first tries the given device, unless that is "".
func (c client) mapWhole(ctx context.Context, image, device string) (string, error) {
	for range mapAttempts {
		if device == "" {
			// With noshare, an entry in the blocklist stops one disk, and not all of this host.
			out, err := c.run(ctx, "rbd", "device", "map", "--options", "noshare", image)
			if err != nil {
				return "", err
			}
			device = strings.TrimSpace(string(out))
		}
		lost, err := c.hasLostParent(ctx, image, device)
		if err != nil || !lost {
			return device, err
		}
		if err := c.rbd(ctx, "device", "unmap", device); err != nil {
			return "", err
		}
		device = ""
	}
	return "", fmt.Errorf("the kernel keeps mapping %s without its parent; stop the program that changes the image, "+
		"and try again", image)
}

// hasLostParent reports whether the kernel takes a clone for flattened, although it is not. The device then reads zeros
// in place of the parent's data. Linux 6.12 does that if the header of the image changes during the mapping
// (rbd_dev_refresh in drivers/block/rbd.c). Any host can cause such a change, by removing a clone of the image.
func (c client) hasLostParent(ctx context.Context, image, device string) (bool, error) {
	ancestors, err := os.ReadFile(filepath.Join(kernelDevices, strings.TrimPrefix(device, "/dev/rbd"), "parent"))
	if errors.Is(err, fs.ErrNotExist) { // the device is not one of the kernel's client
		return false, nil
	}
	if err != nil {
		return false, err
	}
	_, overlap, hasParent := strings.Cut(string(ancestors), "\noverlap ")
	if hasParent && !strings.HasPrefix(overlap, "0") {
		return false, nil
	}
	var info struct{ Parent struct{ Overlap int64 } }
	err = c.query(ctx, &info, "rbd", "info", image)
	return info.Parent.Overlap > 0, err
}
