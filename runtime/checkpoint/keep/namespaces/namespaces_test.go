package namespaces

import (
	"bufio"
	"io"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// shell is the init of new PID, IPC and user namespaces.
type shell struct {
	pid int
	in  io.Writer
	out *bufio.Reader
}

func newShell(t *testing.T) shell {
	t.Helper()
	ids := []syscall.SysProcIDMap{{HostID: 1 << 20, Size: 1}}
	cmd := exec.Command("sh")
	cmd.Dir = "/proc/sys"
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWPID | syscall.CLONE_NEWIPC | syscall.CLONE_NEWUSER,
		UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true, Credential: &syscall.Credential{},
	}
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	return shell{cmd.Process.Pid, in, bufio.NewReader(out)}
}

func (s shell) run(t *testing.T, script string) string {
	t.Helper()
	_, err := io.WriteString(s.in, "{ "+script+"\n} 2>&1; echo '#'\n")
	must(t, err)
	said, err := s.out.ReadString('#')
	must(t, err)
	return strings.Join(strings.Fields(said), " ")
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestIDsAndLimitsContinue(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "ipcmk", "perl")
	const show = `sh -c 'echo $$'; ipcmk -S 1; ipcmk -Q; ipcmk -Q; ipcmk -M 1; cat kernel/pid_max`
	for name, script := range map[string]string{
		"nothing": ":",
		"used": `echo 4999 >kernel/ns_last_pid; echo 77777 >kernel/pid_max
			for i in $(seq 6); do ipcmk -S 1 -Q -M 1; done; ipcrm -a
			perl -e 'semctl(semget(0, 1, 0), 0, 0, 0) for 1..200; shmget(0, 1, 0) for 1..100'; ipcrm -a
			echo 777 >kernel/msg_next_id`,
	} {
		t.Run(name, func(t *testing.T) {
			source, target, images := newShell(t), newShell(t), t.TempDir()
			source.run(t, script)
			must(t, Save(source.pid, nil, images, true))
			saved, err := Load(images)
			must(t, err)
			must(t, saved.AdvanceIPC(target.pid))
			must(t, saved.Apply(target.pid, nil, 1<<20))
			if want, got := source.run(t, show), target.run(t, show); got != want {
				t.Errorf("got %s\nwant %s", got, want)
			}
		})
	}
}
