// Package supervisor provides PID 1 for a container that runs an application instead of an init system. That small
// program (init/init.c) copies the application's output to the log, forwards signals and records the exit status.
// It runs inside the container, so it works without the agent and migrates with the application.
//
// The one rule for callers: call Install before every boot of an application, and Remove before any other boot.
package supervisor

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// Paths below the container's root.
const (
	StatusFile  = "dev/.vz-status" // see ReadStatus
	outputFile  = "dev/.vz-output"
	programFile = "dev/.vz-init"
)

// Writable is the mode of the files that the application writes as any user.
const Writable = 0o622

// Command returns the command line of PID 1.
func Command(app runtime.Application) []string {
	mode := "child"
	if app.Args[0] == "/init" { // by convention an init, such as s6-overlay, which runs only as PID 1
		mode = "self"
	}
	return append([]string{"/" + programFile, strconv.Itoa(app.StopSignal), mode}, app.Args...)
}

// Install creates the supervisor's files in a root in which nothing runs. It reuses the blocks of the last boot, so
// that a container with a full disk can start.
func Install(root *os.Root, owner int) error {
	err := put(root, programFile, program, 0o755, owner)
	if err == nil {
		err = put(root, StatusFile, "\x00\x00", Writable, owner)
	}
	if err == nil {
		err = makeFIFO(root, owner)
	}
	if err != nil {
		return fmt.Errorf("failed to install the application's supervisor: %w", err)
	}
	return nil
}

func put(root *os.Root, name, content string, mode os.FileMode, owner int) error {
	if st, err := root.Lstat(name); err == nil && st.Mode() == mode && st.Size() == int64(len(content)) {
		if f, err := root.OpenFile(name, os.O_WRONLY, 0); err == nil {
			_, err = f.WriteString(content)
			return errors.Join(err, f.Close())
		}
	}
	if err := root.RemoveAll(name); err != nil {
		return err
	}
	return atomicfile.WriteInRootNoSync(root, name, []byte(content), mode, owner, owner)
}

func makeFIFO(root *os.Root, owner int) error {
	dev, err := root.OpenFile("dev", os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dev.Close()
	if err := root.RemoveAll(outputFile); err != nil {
		return err
	}
	if err := unix.Mkfifoat(int(dev.Fd()), outputFile[len("dev/"):], 0o600); err != nil {
		return os.NewSyscallError("mkfifo", err)
	}
	if err := root.Lchown(outputFile, owner, owner); err != nil {
		return err
	}
	return root.Chmod(outputFile, 0o666) // the supervisor may be any user
}

// Remove deletes the files of Install (idempotent).
func Remove(root *os.Root) error {
	if _, err := root.Lstat(StatusFile); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(root.RemoveAll(outputFile), root.RemoveAll(programFile), root.RemoveAll(StatusFile))
}

// Status is what the supervisor has recorded. The zero value means that it has not executed the application yet.
type Status struct {
	Started bool
	Failure syscall.Errno      // why the application could not be executed
	Exit    runtime.ExitReason // empty while it runs, and if the supervisor was killed
}

// ReadStatus parses the content of StatusFile.
func ReadStatus(r io.ReaderAt) Status {
	var b [2]byte
	_, _ = r.ReadAt(b[:], 0) // the container may have truncated it
	switch b[0] {
	case 'r':
		return Status{Started: true}
	case 'x':
		return Status{Started: true, Exit: runtime.Exited(int(b[1]))}
	case 'e':
		return Status{Failure: syscall.Errno(b[1])}
	}
	return Status{}
}
