package descriptors

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// journald's state file for a stream gets the name of the restored socket.
func TestJournalStreamsAreRenamed(t *testing.T) {
	testenv.NeedRoot(t)
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		testenv.Missing(t, err)
	}
	root, images := t.TempDir(), t.TempDir()
	directory := filepath.Join(root, journalStreamsDir)
	program, err := os.ReadFile(busybox)
	if err != nil {
		t.Fatal(err)
	}
	if err := testenv.WriteProgram(filepath.Join(root, "systemd-journald"), program); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(directory, 0o755); err != nil {
		t.Fatal(err)
	}
	journal := func() (pid int, end func()) {
		l, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(t.TempDir(), "s")})
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		socket, err := l.File()
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		cmd := &exec.Cmd{
			Path: "/systemd-journald", Args: []string{"sleep", "60"}, Stdin: socket,
			SysProcAttr: &syscall.SysProcAttr{Chroot: root},
		}
		if err := cmd.Start(); err != nil {
			t.Skip(err) // a busybox that needs libraries
		}
		return cmd.Process.Pid, func() { _ = cmd.Process.Kill(); _ = cmd.Wait() }
	}
	old, end := journal()
	// Start returns when execve has closed the inherited descriptors. Linux sets the new name only after that.
	for deadline := time.Now().Add(time.Minute); !isJournal(old); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			end()
			t.Fatalf("process %d did not get the name of journald", old)
		}
	}
	name := streamName(old, 0)
	if err := os.WriteFile(filepath.Join(directory, name), []byte("of a service"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Save([]int{old}, images); err != nil {
		t.Fatal(err)
	}
	end()
	restored, end := journal()
	defer end()
	var recorded fdState
	if err := fdStateImage.ReadInto(images, &recorded); err != nil ||
		len(recorded.Streams) != 1 {
		t.Fatalf("%+v was recorded, %v", recorded, err)
	}
	renameStreams(restored, recorded.Streams)
	if got, err := os.ReadFile(filepath.Join(directory, streamName(restored, 0))); err != nil ||
		string(got) != "of a service" || name == streamName(restored, 0) {
		t.Errorf("the file is lost: %q, %v", got, err)
	}
}
