package network

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// maxFeatures is more than any kernel has. Kernels number the features differently, so they are saved by name.
const maxFeatures = 256

// feature is one line of `ethtool -k`.
type feature struct {
	name                          string
	changeable, requested, active bool
}

// readFeatures returns the features of an interface, in the order of their numbers.
func readFeatures(device string) ([]feature, error) {
	const featureNames, nameSize = 4, 32 // ETH_SS_FEATURES, ETH_GSTRING_LEN
	names := struct {
		command, set, count uint32
		names               [maxFeatures][nameSize]byte
	}{command: unix.ETHTOOL_GSTRINGS, set: featureNames}
	states := struct {
		command, count uint32
		blocks         [maxFeatures / 32]struct{ changeable, requested, active, _ uint32 }
	}{command: unix.ETHTOOL_GFEATURES, count: maxFeatures / 32}
	if err := ethtool(device, &names); err != nil {
		return nil, err
	}
	if err := ethtool(device, &states); err != nil {
		return nil, err
	}
	all := make([]feature, names.count)
	for i := range all {
		block := states.blocks[i/32]
		bit := uint32(1) << (i % 32)
		all[i] = feature{
			name:       text(names.names[i][:]),
			changeable: block.changeable&bit != 0, requested: block.requested&bit != 0, active: block.active&bit != 0,
		}
	}
	return all, nil
}

// ActiveOffloads returns the names of the features that are in effect on an interface, as `ethtool -k` shows them.
func ActiveOffloads(device string) (names []string, err error) {
	all, err := readFeatures(device)
	for _, f := range all {
		if f.active {
			names = append(names, f.name)
		}
	}
	return names, err
}

func requestedOffloads(device string) (map[string]bool, error) {
	all, err := readFeatures(device)
	requested := map[string]bool{}
	for _, f := range all {
		if f.changeable {
			requested[f.name] = f.requested
		}
	}
	return requested, err
}

// writeOffloads skips the features that this kernel cannot change. They affect only the speed.
func writeOffloads(device string, want map[string]bool) error {
	all, err := readFeatures(device)
	if err != nil {
		return err
	}
	change := struct {
		command, count uint32
		blocks         [maxFeatures / 32]struct{ selected, requested uint32 }
	}{command: unix.ETHTOOL_SFEATURES, count: uint32(len(all)+31) / 32}
	unchanged := change
	for i, f := range all {
		on, saved := want[f.name]
		if !saved || !f.changeable || on == f.requested {
			continue
		}
		change.blocks[i/32].selected |= 1 << (i % 32)
		if on {
			change.blocks[i/32].requested |= 1 << (i % 32)
		}
	}
	if change == unchanged {
		return nil
	}
	return ethtool(device, &change)
}

func ethtool[T any](device string, command *T) error {
	request := struct {
		name [unix.IFNAMSIZ]byte
		data *T
		_    [16]byte
	}{name: deviceName(device), data: command}
	if err := deviceIoctl(unix.SIOCETHTOOL, &request); err != nil {
		return fmt.Errorf("ethtool: %w", err)
	}
	return nil
}
