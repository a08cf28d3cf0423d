package runc

import (
	"fmt"
	"io"
	"os/exec"
	"syscall"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// The kernel charges the inotify instances, inotify watches and namespaces of a user namespace to its owner, which is
// the effective uid of its creator. If runc created the namespace, all containers would share the limits of the host's
// root. Each namespace is therefore owned by the first uid of its container. Package tmpfs does the same in a restore.

// userNamespace creates the user namespace of a container. The path is valid until release is called.
func userNamespace(base uint32) (path string, release func(), err error) {
	ids := []syscall.SysProcIDMap{{ContainerID: 0, HostID: int(base), Size: runtime.UIDs}}
	holder := exec.Command("cat") // exits when its input is closed, also if this process dies
	holder.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWUSER, UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true,
	}
	var input io.Closer
	if input, err = holder.StdinPipe(); err == nil {
		err = osthread.RunAsUser(base, holder.Start)
	}
	if err != nil {
		return "", nil, fmt.Errorf("failed to create a user namespace for ids from %d: %w", base, err)
	}
	release = func() {
		input.Close()
		_ = holder.Wait() // its status does not matter
	}
	return fmt.Sprintf("/proc/%d/ns/user", holder.Process.Pid), release, nil
}
