package checkpoint

import (
	"errors"
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
)

// CPUClass holds the CPU class of the saved processes.
var CPUClass = File[runtime.CPUClass]{
	Name:     "vz-cpu.img",
	Limit:    64 << 10,
	Required: true,
	Encoding: JSON[runtime.CPUClass](),
}

// Footprint holds the memory use of the saved processes. The checkpoint of a live migration has none.
var Footprint = File[runtime.Footprint]{
	Name:     "footprint.json",
	Limit:    64 << 10,
	Encoding: JSON[runtime.Footprint](),
}

// KernelNeeds holds the features of newer kernels that the saved processes use. The checkpoint of a live migration has
// none.
var KernelNeeds = File[[]string]{
	Name:     "kernel.json",
	Limit:    4 << 10,
	Encoding: JSON[[]string](),
}

// Origin describes the container whose memory was saved. The checkpoint of a live migration has none.
var Origin = File[runtime.Origin]{
	Name:     "origin.json",
	Limit:    16 << 20,
	Required: true,
	Encoding: JSON[runtime.Origin](),
}

// DroppedDatagrams holds how many datagrams were queued in the container and are not part of the checkpoint.
var DroppedDatagrams = File[int64]{
	Name:     "vz-dropped.img",
	Limit:    64,
	Encoding: JSON[int64](),
}

// CheckCPUClass returns a runtime.WrongHostError unless the saved processes are known to be of the host's class.
func CheckCPUClass(images string, host runtime.CPUClass) error {
	saved, err := CPUClass.Read(images)
	if err != nil {
		return runtime.WrongHostError("the CPU class of the saved memory is unknown: " + err.Error())
	}
	if what := saved.Differences(host); what != "" {
		return runtime.WrongHostError(fmt.Sprintf("the memory was saved on CPU class %s, and the host has %s (%s)",
			saved.Name(), host.Name(), what))
	}
	return nil
}

// CheckKernel returns a runtime.WrongHostError if the saved processes use a feature that the host's kernel lacks.
func CheckKernel(images string, lacks []string) error {
	needs, err := KernelNeeds.Read(images)
	for _, name := range needs {
		if slices.Contains(lacks, name) {
			return runtime.WrongHostError("the saved processes use " + name + ", which needs a newer kernel")
		}
	}
	return err
}

// LoadFootprint returns the footprint of a checkpoint under a new memory limit. It is empty if none was saved, or if
// its file is damaged, because a restore does not need it.
func LoadFootprint(images string, limit int64) (runtime.Footprint, error) {
	f, err := Footprint.Read(images)
	if errors.Is(err, ErrInvalid) {
		return runtime.Footprint{Limit: limit}, nil
	}
	if err != nil {
		return f, fmt.Errorf("failed to read the memory use of a checkpoint: %w", err)
	}
	f.Limit = limit
	return f, nil
}

// VolumeDatabases holds the result of runtime.VolumeDatabases, if that is not empty.
var VolumeDatabases = File[map[string]string]{
	Name: "vz-databases.img", Limit: 1 << 20, Encoding: JSON[map[string]string](),
}

// RequiredMinors lists the minor device numbers of tmpfs file systems without which a restore must fail.
var RequiredMinors = File[[]uint32]{Name: "vz-minors.img", Limit: 16 << 10, Encoding: JSON[[]uint32]()}
