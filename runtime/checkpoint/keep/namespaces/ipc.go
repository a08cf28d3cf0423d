package namespaces

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// ipcCounter is the position of the kernel's allocator for one kind of System V objects. The allocator cycles through
// at least 64 slots, and an ID consists of the slot and the number of the cycle.
type ipcCounter struct {
	Cycle     int  `json:"cycle,omitempty"`
	Slots     int  `json:"slots,omitempty"`     // that it has passed in this cycle; 0 if it has never allocated an ID
	Requested *int `json:"requested,omitempty"` // in a sysctl such as kernel.sem_next_id
}

// ipcKind is a kind of System V objects.
type ipcKind struct {
	name            string
	create, control uintptr // system calls
	size            uintptr // the second argument of create
}

// ipcKinds returns the kinds in the order of the kernel's array.
func ipcKinds() [3]ipcKind {
	return [3]ipcKind{
		{"sem", unix.SYS_SEMGET, unix.SYS_SEMCTL, 1},
		{"msg", unix.SYS_MSGGET, unix.SYS_MSGCTL, 0},
		{"shm", unix.SYS_SHMGET, unix.SYS_SHMCTL, 1},
	}
}

func readIPCCounters(v *taskinfo.View, namespace uint64) (all [3]ipcCounter) {
	array := namespace + v.Offset("ipc_namespace.ids")
	for i := range all {
		ids := v.Load("ipc_ids", array+uint64(i)*v.Size("ipc_ids"))
		all[i].Cycle = int(ids.Get("ipc_ids.seq"))
		all[i].Slots = int(int32(ids.Get("ipc_ids.last_idx"))) + 1
		if requested := int(int32(ids.Get("ipc_ids.next_id"))); requested >= 0 {
			all[i].Requested = &requested
		}
	}
	return all
}

// AdvanceIPC moves the allocators of the IPC namespace of process init to their saved positions. The namespace must
// still be empty and have the default limits.
func (s State) AdvanceIPC(init int) error {
	for i, kind := range ipcKinds() {
		if s.IPC[i].Slots <= 0 {
			continue
		}
		if err := inNamespace(init, unix.CLONE_NEWIPC, func() error { return kind.advance(s.IPC[i]) }); err != nil {
			return fmt.Errorf("failed to restore the next ID of %sget: %w", kind.name, err)
		}
	}
	return nil
}

// advance creates and removes objects, because nothing else moves the allocator. These limits bound the time for that.
// Beyond them, an ID can come back after 16,384 others instead of four million.
func (k ipcKind) advance(to ipcCounter) error {
	const maxCycles, maxSlots, slotsOfCycle = 256, 4096, 64
	cycle := to.Cycle % maxCycles
	for range cycle * slotsOfCycle {
		id, err := k.createObject()
		if err != nil {
			return err
		}
		if err := k.removeObject(id); err != nil {
			return err
		}
	}

	// The objects of the last cycle stay until its end, because a cycle is longer while many objects exist.
	var held []uintptr
	var failed error
	for len(held) < min(to.Slots, maxSlots) && failed == nil {
		id, err := k.createObject()
		if failed = err; err == nil {
			held = append(held, id)
		}
	}
	for _, id := range held {
		failed = cmp.Or(failed, k.removeObject(id))
	}
	return failed
}

func (k ipcKind) createObject() (id uintptr, err error) {
	id, _, errno := unix.Syscall(k.create, unix.IPC_PRIVATE, k.size, 0)
	if errno != 0 {
		return 0, errno
	}
	return id, nil
}

func (k ipcKind) removeObject(id uintptr) error {
	if _, _, errno := unix.Syscall(k.control, id, unix.IPC_RMID, unix.IPC_RMID); errno != 0 { // semctl takes it third
		return errno
	}
	return nil
}

// ipcLimits returns the files in /proc/sys/kernel that can prevent or undo the creation of an object.
func ipcLimits() []string {
	return []string{"sem", "msgmax", "msgmnb", "msgmni", "shmmax", "shmall", "shmmni", "shm_rmid_forced"}
}

func readIPCLimits(init int) (map[string]string, error) {
	all := map[string]string{}
	err := inNamespace(init, unix.CLONE_NEWIPC, func() error {
		for _, name := range ipcLimits() {
			value, err := os.ReadFile("/proc/sys/kernel/" + name)
			if err != nil {
				return err
			}
			all[name] = string(value)
		}
		return nil
	})
	return all, err
}

// writeIPCSysctls must follow CRIU, which requests the IDs of its own objects through the same sysctls.
func (s State) writeIPCSysctls(init int, root uint32) error {
	all := map[string]string{}
	for _, name := range ipcLimits() {
		if value, saved := s.IPCLimits[name]; saved {
			all[name] = value
		}
	}
	for i, kind := range ipcKinds() {
		if id := s.IPC[i].Requested; id != nil {
			all[kind.name+"_next_id"] = strconv.Itoa(*id)
		}
	}
	if len(all) == 0 {
		return nil
	}
	write := func() error {
		for name, value := range all {
			if err := os.WriteFile("/proc/sys/kernel/"+name, []byte(value), 0); err != nil {
				return fmt.Errorf("failed to restore an IPC sysctl: %w", err)
			}
		}
		return nil
	}
	err := osthread.RunAsUser(root, func() error { return enterAndRun(init, unix.CLONE_NEWIPC, write) })
	if errors.Is(err, fs.ErrPermission) { // in older kernels, the files belong to the host's root
		return inNamespace(init, unix.CLONE_NEWIPC, write)
	}
	return err
}
