package criu

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/atomicfile"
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

// cgroupImage is CRIU's image of cgroups: two magic numbers, a length, and one message.
const (
	cgroupImage  = "cgroup.img"
	imageHead    = 12
	commonMagic  = 0x54564319
	cgroupMagic  = 0x59383330
	maxCgroupImg = 16 << 20
)

// freezeAfterRestore makes CRIU freeze the restored processes before it detaches. It is idempotent, because a restore
// may be retried.
func freezeAfterRestore(ct runtime.Checkpoint, images string) error {
	change := stripFreezerOwner
	if isUnified(ct) {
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
	if st, err := os.Stat(file); err != nil || st.Size() > maxCgroupImg {
		return errors.Join(fmt.Errorf("the checkpoint has no usable %s", cgroupImage), err)
	}
	b, err := os.ReadFile(file)
	if err != nil {
		return fmt.Errorf("failed to read the checkpoint's cgroups: %w", err)
	}
	if b, err = changeCgroups(b, change); err != nil {
		return err
	}
	if err := atomicfile.WriteFileNoSync(file, b, 0o644); err != nil {
		return fmt.Errorf("failed to edit the checkpoint's cgroups: %w", err)
	}
	return nil
}

// changeCgroups applies change to the message in a cgroup image.
func changeCgroups(image []byte, change func(message []byte) []byte) ([]byte, error) {
	if len(image) < imageHead || binary.LittleEndian.Uint32(image) != commonMagic || binary.LittleEndian.Uint32(image[4:]) != cgroupMagic ||
		uint64(binary.LittleEndian.Uint32(image[8:])) != uint64(len(image)-imageHead) {
		return nil, fmt.Errorf("%s is not a valid CRIU image", cgroupImage)
	}
	message := change(image[imageHead:])
	return append(binary.LittleEndian.AppendUint32(slices.Clone(image[:8]), uint32(len(message))), message...), nil
}

// stripFreezerOwner reduces the entry of a v1 freezer to the state FROZEN. CRIU 4.2 adds an owner and a mode from
// uninitialized memory. If it cannot apply them, it skips the freeze and lets the processes run.
func stripFreezerOwner(message []byte) []byte {
	const controllers, dirs, properties = 2, 2, 3
	name := field(1, []byte(freezerFile))
	return within(message, controllers, func(controller []byte) []byte {
		return within(controller, dirs, func(dir []byte) []byte {
			return within(dir, properties, func(property []byte) []byte {
				if !bytes.HasPrefix(property, name) {
					return property
				}
				return slices.Concat(name, field(2, []byte("FROZEN")))
			})
		})
	})
}

// withFreezer adds the fake freezer for v2. Appending a field to a protobuf message extends it.
func withFreezer(message []byte) []byte {
	// cgroup_entry{controllers: {cnames: "freezer", dirs: {dir_name: "hold", properties: {name: "freezer.state", value: "1"}}}}
	property := append(field(1, []byte(freezerFile)), field(2, []byte("1"))...)
	group := append(field(1, []byte(freezerGroup)), field(3, property)...)
	controller := append(field(1, []byte(freezerName)), field(2, group)...)
	more := field(2, controller)
	return slices.Concat(bytes.TrimSuffix(message, more), more)
}

// field encodes one length-delimited protobuf field.
func field(number byte, body []byte) []byte {
	return append(binary.AppendUvarint([]byte{number<<3 | 2}, uint64(len(body))), body...)
}
