package clone

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestRemoveMachineIdentity(t *testing.T) {
	layer := t.TempDir()
	ssh := filepath.Join(layer, "etc/ssh")
	err := errors.Join(os.MkdirAll(ssh, 0o755), os.WriteFile(ssh+"/ssh_host_rsa_key", []byte("key"), 0o600),
		removeMachineIdentity(layer))
	if err = errors.Join(err, os.Remove(ssh)); err != nil { // it must be empty
		t.Fatal(err)
	}
	if err := errors.Join(unix.Mkfifo(ssh, 0o600), removeMachineIdentity(layer)); err != nil {
		t.Errorf("with a FIFO in place of the directory: %v", err)
	}
}
