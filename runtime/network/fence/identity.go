package fence

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
)

// identity is equal for two programs that do the same.
type identity struct {
	name string
	tag  string       // the kernel's hash of the instructions
	maps []ebpf.MapID // in the order of their use
}

// identify returns the zero value for a program that does not exist any more.
func identify(id ebpf.ProgramID) identity {
	loaded, err := ebpf.NewProgramFromID(id)
	if err != nil {
		return identity{}
	}
	defer loaded.Close()
	info, err := loaded.Info()
	if err != nil {
		return identity{}
	}
	return identityOf(info)
}

func identityOf(info *ebpf.ProgramInfo) identity {
	maps, _ := info.MapIDs()
	return identity{info.Name, info.Tag, maps}
}

// program is a loaded program. The garbage collector closes it, because comparisons use it without a lock.
type program struct {
	identity
	loaded *ebpf.Program
	id     ebpf.ProgramID
	equal  atomic.Uint32 // the ID of an equal program of an earlier agent; a loaded program never changes
}

func (k kind) load(code asm.Instructions) (*program, error) {
	loaded, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: k.name, Type: ebpf.SchedCLS, Instructions: code})
	if err != nil {
		return nil, fmt.Errorf("failed to load the BPF program %s: %w", k.name, err)
	}
	info, err := loaded.Info()
	if err != nil {
		return nil, errors.Join(err, loaded.Close())
	}
	id, _ := info.ID()
	return &program{identity: identityOf(info), loaded: loaded, id: id}, nil
}

// is reports whether the program with an ID does the same as p.
func (p *program) is(id ebpf.ProgramID) bool {
	switch id {
	case 0:
		return false
	case p.id, ebpf.ProgramID(p.equal.Load()):
		return true
	}
	other := identify(id)
	if other.tag != p.tag || !slices.Equal(other.maps, p.maps) {
		return false
	}
	p.equal.Store(uint32(id))
	return true
}

func openMaps(ids []ebpf.MapID) (all []*ebpf.Map, err error) {
	for _, id := range ids {
		m, err := ebpf.NewMapFromID(id)
		if err != nil {
			for _, opened := range all {
				err = errors.Join(err, opened.Close())
			}
			return nil, err
		}
		all = append(all, m)
	}
	return all, nil
}
