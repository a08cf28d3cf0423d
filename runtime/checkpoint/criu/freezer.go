package criu

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// A restored copy must not run, even if the agent dies. The last thing that CRIU does before it detaches is to restore
// the state of the v1 freezer. On v1 the images say FROZEN, because the source was frozen.
//
// CRIU does not support the v2 freezer, so it gets a fake v1 one: a hierarchy in its cgroup yard whose only file is a
// symlink to the container's cgroup.freeze, and an entry in the image with the value to write.
const (
	freezerName  = "freezer" // CRIU's name for that hierarchy
	freezerGroup = "hold"
	freezerFile  = "freezer.state"
)

// cgroupImage is CRIU's image of cgroups.
const (
	cgroupImage  = "cgroup.img"
	maxCgroupImg = 16 << 20
)

// freezeAfterRestore makes CRIU freeze the restored processes before it detaches. It is idempotent, because a restore
// may be retried.
func freezeAfterRestore(ct runtime.Checkpoint, images string) error {
	change := editV1Properties
	if checkpoint.Unified(ct) {
		change = withFreezer
		dir := filepath.Join(yardOf(images), freezerName, freezerGroup)
		err := os.MkdirAll(dir, 0o700)
		if err == nil {
			err = os.Symlink(filepath.Join(ct.Freezer, "cgroup.freeze"), filepath.Join(dir, freezerFile))
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("failed to create the freezer for a restore: %w", err)
		}
	}
	file := filepath.Join(images, cgroupImage)
	b, err := imagefile.Read(file, maxCgroupImg)
	cgroups, ok := imagefile.Cgroup.DecodeOne(b)
	if !ok {
		return cmp.Or(err, imagefile.Invalid(file))
	}
	if err := atomicfile.WriteFileNoSync(file, imagefile.Cgroup.Encode(change(cgroups)), 0o644); err != nil {
		return fmt.Errorf("failed to edit the checkpoint's cgroups: %w", err)
	}
	return nil
}

// editV1Properties replaces two properties of the container's own v1 cgroups:
//   - It reduces the freezer's to the state FROZEN. CRIU 4.2 adds an owner and a mode from uninitialized memory. If it
//     cannot apply them, it skips the freeze and lets the processes run.
//   - It lifts the limit of the socket buffers, which the kernel would refuse if the restored queues exceed it. The
//     host sets that limit afterwards.
func editV1Properties(message imagefile.Message) imagefile.Message {
	const controllers, dirs, properties = 2, 2, 3
	values := map[string]string{freezerFile: "FROZEN", "memory.kmem.tcp.limit_in_bytes": "-1"}
	edit := func(property imagefile.Message) imagefile.Message {
		for file, value := range values {
			if name := imagefile.BytesField(1, file); bytes.HasPrefix(property, name) {
				return slices.Concat(name, imagefile.BytesField(2, value))
			}
		}
		return property
	}
	return message.Within(controllers, func(controller imagefile.Message) imagefile.Message {
		return controller.Within(dirs, func(dir imagefile.Message) imagefile.Message {
			return dir.Within(properties, edit)
		})
	})
}

// withFreezer adds the fake freezer for v2. Appending a field to a protobuf message extends it.
func withFreezer(message imagefile.Message) imagefile.Message {
	// cgroup_entry{controllers: {cnames: "freezer", dirs: {dir_name: "hold", properties: {name: "freezer.state", value:
	// "1"}}}}
	property := append(imagefile.BytesField(1, freezerFile), imagefile.BytesField(2, "1")...)
	group := append(imagefile.BytesField(1, freezerGroup), imagefile.BytesField(3, property)...)
	controller := append(imagefile.BytesField(1, freezerName), imagefile.BytesField(2, group)...)
	more := imagefile.BytesField(2, controller)
	return slices.Concat(bytes.TrimSuffix(message, more), more)
}
