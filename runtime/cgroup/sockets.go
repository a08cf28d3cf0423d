package cgroup

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// socketLimitFile limits the TCP and UDP buffers of a v1 cgroup, which its memory limit does not cover. The kernel
// counts only the sockets that are created after the first write to it. On v2, the buffers count as memory.
const socketLimitFile = "memory.kmem.tcp.limit_in_bytes"

// socketShare divides the memory limit to get that of the buffers. During a restore, CRIU holds a copy of all queues
// within the memory limit.
const socketShare = 2

// limitSockets limits the socket buffers of a cgroup, in bytes. With 0, they are only counted. The kernel refuses a
// limit below the present use, so the cgroup then gets one that is up to a quarter above that use.
func (m *Manager) limitSockets(path string, bytes int64) error {
	file := m.memory.at(path, socketLimitFile)
	if !exists(file) {
		return nil
	}
	if bytes == 0 {
		bytes = unlimited
	}
	for {
		err := os.WriteFile(file, []byte(number(bytes)), 0)
		if err == nil {
			return nil
		}
		if !errors.Is(err, unix.EBUSY) {
			return fmt.Errorf("cannot limit the socket buffers of cgroup %s: %w", path, err)
		}
		bytes += max(bytes/4, pageSize)
	}
}
