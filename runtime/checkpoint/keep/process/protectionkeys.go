package process

import (
	"fmt"
	"math/bits"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// protectionKeys is the state of pkeys(7), which V8 uses. CRIU keeps only the register with each thread's rights.
type protectionKeys struct {
	Allocated uint16       `json:"allocated,omitempty"` // bit N stands for key N
	Ranges    []keyedRange `json:"ranges,omitempty"`
}

type keyedRange struct {
	taskinfo.Range
	Key uint8 `json:"key"`
}

// checkProtectionKeys finds a process with keys of its own and the kernel's key for mappings with only PROT_EXEC. A
// restore creates such mappings first, so their key might get the number of another.
func (c *checker) checkProtectionKeys(t *task, first taskinfo.Thread) {
	if first.ExecuteOnlyKey != 0 && first.Keys&^(1<<first.ExecuteOnlyKey) != 0 {
		c.lost(t, "it combines protection keys with memory that can only be executed")
	}
}

func readProtectionKeys(first taskinfo.Thread, mappings []taskinfo.Mapping) (k protectionKeys) {
	k.Allocated = first.Keys &^ (1 << first.ExecuteOnlyKey)
	for _, m := range mappings {
		if m.Key != 0 && m.Key != first.ExecuteOnlyKey {
			k.Ranges = append(k.Ranges, keyedRange{m.Range, uint8(m.Key)})
		}
	}
	return k
}

// used returns the keys that are allocated, or that still protect a mapping after pkey_free.
func (k protectionKeys) used() uint16 {
	used := k.Allocated
	for _, r := range k.Ranges {
		used |= 1 << r.Key
	}
	return used
}

// apply allocates all keys up to the highest, because the kernel always returns the lowest free one.
func (k protectionKeys) apply(r *remote) error {
	count := uintptr(bits.Len16(k.used()))
	for want := uintptr(1); want < count; want++ {
		if _, err := r.Call(unix.SYS_PKEY_ALLOC); err != nil {
			return fmt.Errorf("pkey_alloc: %w", err)
		}
	}
	if err := k.protect(r); err != nil {
		return fmt.Errorf("pkey_mprotect: %w", err)
	}
	for key := uintptr(1); key < count; key++ {
		if k.Allocated>>key&1 != 0 {
			continue
		}
		if _, err := r.Call(unix.SYS_PKEY_FREE, key); err != nil {
			return fmt.Errorf("pkey_free: %w", err)
		}
	}
	return nil
}

// protect takes the protection from the restored mappings, which the kernel may have merged or split.
func (k protectionKeys) protect(r *remote) error {
	if len(k.Ranges) == 0 {
		return nil
	}
	mappings := slices.Collect(proc.Mappings(r.task.pid))
	for _, keyed := range k.Ranges { // both lists are sorted
		for at := keyed.Start; at < keyed.End; {
			for len(mappings) > 0 && mappings[0].End <= at {
				mappings = mappings[1:]
			}
			if len(mappings) == 0 {
				return unix.ENOMEM
			}
			m := detailedMapping{Mapping: mappings[0]}
			size := min(m.End, keyed.End) - at
			_, err := r.Call(unix.SYS_PKEY_MPROTECT, uintptr(at), uintptr(size), m.protection(), uintptr(keyed.Key))
			if err != nil {
				return err
			}
			at += size
		}
	}
	return nil
}
