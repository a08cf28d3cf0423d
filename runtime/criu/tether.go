package criu

import (
	"bytes"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// In the last milliseconds of a restore the processes are complete, and cannot be frozen yet: only that CRIU traces them keeps them
// from running. The tether, tether/tether.c, has them die with a CRIU that is killed then.
const (
	tetherName = "vz-tether"
	tetherEnv  = "LD_PRELOAD=/proc/self/fd/5" // behind CRIU's two sockets
)

// openTether returns the library as a file without a name.
func openTether() (*os.File, error) {
	fd, err := unix.MemfdCreate(tetherName, unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("start criu: %w", err)
	}
	f := os.NewFile(uintptr(fd), tetherName)
	if _, err := f.WriteString(tetherLibrary); err != nil {
		f.Close()
		return nil, fmt.Errorf("start criu: %w", err)
	}
	return f, nil
}

// tethered checks that a criu which has answered has loaded the library: the loader goes on without one that it cannot load.
func (s *session) tethered() error {
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", s.cmd.Process.Pid))
	if err == nil && !bytes.Contains(maps, []byte(tetherName)) {
		err = errors.New("criu does not load the library that holds a restored copy; install one that is linked dynamically")
	}
	return err
}
