package criu

import (
	"bytes"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// In the last milliseconds of a restore, the processes are complete but cannot be frozen yet. Only CRIU's ptrace
// attachment keeps them from running. The library in exitkill/exitkill.c sets PTRACE_O_EXITKILL, so that they die if
// CRIU is killed at that point.
const (
	exitKillName = "vz-exitkill"
	exitKillEnv  = "LD_PRELOAD=/proc/self/fd/5" // after CRIU's two sockets
	restoringEnv = "VZ_RESTORING=1"             // a dumping CRIU traces the only copy, which must survive it
)

// openExitKill returns the library as a memfd.
func openExitKill() (*os.File, error) {
	fd, err := unix.MemfdCreate(exitKillName, unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("failed to start criu: %w", err)
	}
	f := os.NewFile(uintptr(fd), exitKillName)
	if _, err := f.WriteString(exitKillLibrary); err != nil {
		f.Close()
		return nil, fmt.Errorf("failed to start criu: %w", err)
	}
	return f, nil
}

// checkExitKill verifies that a running CRIU has loaded the library. The dynamic loader ignores a library that it
// cannot preload.
func (s *session) checkExitKill() error {
	maps, err := proc.ReadFile(proc.Path(s.cmd.Process.Pid, "maps"))
	if err == nil && !bytes.Contains(maps, []byte(exitKillName)) {
		err = errors.New("criu did not load the exitkill library, which a safe restore needs; " +
			"install a criu that is linked dynamically")
	}
	return err
}
