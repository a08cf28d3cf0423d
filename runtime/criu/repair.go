package criu

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// repairSockets takes TCP sockets out of the TCP_REPAIR mode in which an interrupted dump left them. In that mode
// nothing is sent and reads fail. A process that has already tried to read has still lost its connection.
func repairSockets(pids []int) {
	for _, pid := range pids {
		process, err := unix.PidfdOpen(pid, 0)
		if err != nil {
			continue // it has exited
		}
		dir := fmt.Sprintf("/proc/%d/fd", pid)
		files, _ := os.ReadDir(dir)
		for _, f := range files {
			target, err := os.Readlink(filepath.Join(dir, f.Name()))
			if n, e := strconv.Atoi(f.Name()); err == nil && e == nil && strings.HasPrefix(target, "socket:") {
				repairSocket(process, n)
			}
		}
		unix.Close(process)
	}
}

func repairSocket(process, n int) {
	fd, err := unix.PidfdGetfd(process, n, 0)
	if err != nil {
		return // it has been closed
	}
	defer unix.Close(fd)
	if proto, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL); err != nil || proto != unix.IPPROTO_TCP {
		return
	}
	if on, err := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR); err == nil && on != 0 {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR, unix.TCP_REPAIR_OFF)
	}
}
