package process

import (
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// ipcSettings is what CRIU drops of the System V objects of a container.
type ipcSettings struct {
	QueueBytes map[int]int32 `json:"queue_bytes,omitempty"` // msg_qbytes by the ID of the queue
	Locked     []int         `json:"locked,omitempty"`      // IDs of the segments with SHM_LOCK
	Removed    []int         `json:"removed,omitempty"`     // IDs of the segments that end with their last user
}

// queueStatus is struct msqid64_ds.
type queueStatus struct {
	_     [11]uint64
	bytes uint64
	_     [3]uint64
}

func (q *queueStatus) control(id, command int) error {
	_, _, errno := unix.Syscall(unix.SYS_MSGCTL, uintptr(id), uintptr(command), uintptr(unsafe.Pointer(q)))
	if errno != 0 {
		return fmt.Errorf("message queue %d: %w", id, errno)
	}
	return nil
}

func (t *task) inIPCNamespace(do func() error) error {
	return osthread.Run(func() error {
		if err := unix.Setns(t.pidfd, unix.CLONE_NEWIPC); err != nil {
			return err
		}
		return do()
	})
}

func readIPCSettings(init *task, objects []ipcObject) (s ipcSettings, err error) {
	const removedMode, lockedMode = 0o1000, 0o2000 // SHM_DEST and SHM_LOCKED
	s.QueueBytes = map[int]int32{}
	if len(objects) == 0 {
		return s, nil
	}
	err = init.inIPCNamespace(func() error {
		for _, o := range objects {
			if o.kind == memorySegment && o.mode&lockedMode != 0 {
				s.Locked = append(s.Locked, o.id)
			}
			if o.kind == memorySegment && o.mode&removedMode != 0 {
				s.Removed = append(s.Removed, o.id)
			}
			if o.kind != systemVQueue {
				continue
			}
			var q queueStatus
			if err := q.control(o.id, unix.IPC_STAT); err != nil {
				return err
			}
			s.QueueBytes[o.id] = int32(q.bytes)
		}
		return nil
	})
	return s, err
}

func (s ipcSettings) apply(init *task) error {
	const shmLock = 11
	if len(s.QueueBytes)+len(s.Locked)+len(s.Removed) == 0 {
		return nil
	}
	return init.inIPCNamespace(func() error {
		for id, bytes := range s.QueueBytes {
			var q queueStatus
			if err := q.control(id, unix.IPC_STAT); err != nil {
				return err
			}
			q.bytes = uint64(max(bytes, 0))
			if err := q.control(id, unix.IPC_SET); err != nil {
				return err
			}
		}
		for _, id := range s.Locked {
			if _, err := unix.SysvShmCtl(id, shmLock, nil); err != nil {
				return fmt.Errorf("failed to lock the shared memory segment %d: %w", id, err)
			}
		}
		for _, id := range s.Removed {
			if _, err := unix.SysvShmCtl(id, unix.IPC_RMID, nil); err != nil {
				return fmt.Errorf("failed to mark the shared memory segment %d for removal: %w", id, err)
			}
		}
		return nil
	})
}
