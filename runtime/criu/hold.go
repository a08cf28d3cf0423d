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

// Whatever happens to us, CRIU lets no copy run that is not frozen: the last thing it does before it lets the processes
// go is to restore the state of their v1 freezer. On v1 that is in the images, since the source was frozen. On v2 it
// knows no freezer, so it is given one: a "hierarchy" in its cgroup yard whose only file is a link to the container's
// cgroup.freeze, and an entry in the image that says what is to be written there.
const (
	freezerName  = "freezer" // as CRIU calls that hierarchy
	freezerGroup = "hold"
	freezerFile  = "freezer.state"
)

// cgroupImage is CRIU's file of cgroups: two magic numbers, a length, and one message.
const (
	cgroupImage  = "cgroup.img"
	imageHead    = 12
	commonMagic  = 0x54564319
	cgroupMagic  = 0x59383330
	maxCgroupImg = 16 << 20
)

// holdAtEnd sees to that. Images that were changed before stay as they are: a restore may be tried twice.
func holdAtEnd(ct runtime.Checkpoint, images string) error {
	change := onlyFreezing
	if isUnified(ct) {
		change = withFreezer
		dir := filepath.Join(yardOf(images), freezerName, freezerGroup)
		err := os.MkdirAll(dir, 0o700)
		if err == nil {
			err = os.Symlink(filepath.Join(ct.Freezer, "cgroup.freeze"), filepath.Join(dir, freezerFile))
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("make the freezer for a restore: %w", err)
		}
	}
	file := filepath.Join(images, cgroupImage)
	if st, err := os.Stat(file); err != nil || st.Size() > maxCgroupImg {
		return errors.Join(fmt.Errorf("the checkpoint has no usable %s", cgroupImage), err)
	}
	b, err := os.ReadFile(file)
	if err != nil {
		return fmt.Errorf("read the checkpoint's cgroups: %w", err)
	}
	if b, err = changeCgroups(b, change); err != nil {
		return err
	}
	if err := atomicfile.WriteFileNoSync(file, b, 0o644); err != nil {
		return fmt.Errorf("change the checkpoint's cgroups: %w", err)
	}
	return nil
}

// changeCgroups changes the message of an image.
func changeCgroups(image []byte, change func(message []byte) []byte) ([]byte, error) {
	if len(image) < imageHead || binary.LittleEndian.Uint32(image) != commonMagic || binary.LittleEndian.Uint32(image[4:]) != cgroupMagic ||
		uint64(binary.LittleEndian.Uint32(image[8:])) != uint64(len(image)-imageHead) {
		return nil, fmt.Errorf("%s is none of CRIU's", cgroupImage)
	}
	message := change(image[imageHead:])
	return append(binary.LittleEndian.AppendUint32(slices.Clone(image[:8]), uint32(len(message))), message...), nil
}

// onlyFreezing leaves of what is said about a v1 freezer that it is frozen. CRIU 4.2 adds an owner and a mode from memory that it
// has never set, and where it cannot give them to the file, it does not freeze and lets the processes go.
func onlyFreezing(message []byte) []byte {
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

// withFreezer adds the freezer for v2. A message may be extended by what is written behind it.
func withFreezer(message []byte) []byte {
	// cgroup_entry{controllers: {cnames: "freezer", dirs: {dir_name: "hold", properties: {name: "freezer.state", value: "1"}}}}
	property := append(field(1, []byte(freezerFile)), field(2, []byte("1"))...)
	group := append(field(1, []byte(freezerGroup)), field(3, property)...)
	controller := append(field(1, []byte(freezerName)), field(2, group)...)
	more := field(2, controller)
	return slices.Concat(bytes.TrimSuffix(message, more), more)
}

// field is one length-delimited field of a protobuf message.
func field(number byte, body []byte) []byte {
	return append(binary.AppendUvarint([]byte{number<<3 | 2}, uint64(len(body))), body...)
}
