package handover

import (
	"encoding/json"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var must = testenv.Must

func TestSuccessorGetsTheDatagramsOfTheGap(t *testing.T) {
	testenv.NeedRoot(t)
	file := filepath.Join(t.TempDir(), "sockets.json")
	old := Receive(file)
	server, err := old.Bind("dns", func() (net.PacketConn, error) { return net.ListenPacket("udp", "127.0.0.1:0") })
	must(t, err)
	client, err := net.Dial("udp", server.LocalAddr().String())
	must(t, err)
	defer client.Close()
	must(t, errors.Join(server.Close(), old.Leave()))
	old.Close()
	_, err = client.Write([]byte("query"))
	must(t, err)

	next := Receive(file)
	defer next.Close()
	server, err = next.Bind("dns", func() (net.PacketConn, error) { return nil, errors.New("the socket was lost") })
	must(t, err)
	defer server.Close()
	must(t, server.SetDeadline(time.Now().Add(time.Minute)))
	b := make([]byte, 10)
	if n, _, err := server.ReadFrom(b); err != nil || string(b[:n]) != "query" {
		t.Errorf("the successor read %q: %v", b[:n], err)
	}
}

func TestAnotherProcessWithThePIDIsLeftAlone(t *testing.T) {
	other := exec.Command("sleep", "60")
	must(t, other.Start())
	file := filepath.Join(t.TempDir(), "sockets.json")
	raw, err := json.Marshal(record{other.Process.Pid, []socket{{Address: "dns", FD: 0, Inode: 1 << 60}}})
	must(t, errors.Join(err, os.WriteFile(file, raw, 0o600)))
	s := Receive(file)
	defer s.Close()
	must(t, other.Process.Signal(syscall.SIGTERM))
	_ = other.Wait()
	if signal := other.ProcessState.Sys().(syscall.WaitStatus).Signal(); signal != syscall.SIGTERM || len(s.fds) > 0 {
		t.Errorf("the process ended with %v, and lost %d descriptors", signal, len(s.fds))
	}
}
