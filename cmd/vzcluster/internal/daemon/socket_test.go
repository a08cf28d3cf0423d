package daemon

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLinkSocket(t *testing.T) {
	root := t.TempDir()
	usual := filepath.Join(root, "usual")
	if err := os.Symlink(usual, filepath.Join(root, "alias")); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		dir    string
		linked bool
	}{{"usual", false}, {"alias", false}, {"other", true}, {"third", true}} {
		socket := filepath.Join(root, step.dir, "agent.sock")
		if err := linkSocket(socket, usual); err != nil {
			t.Fatal(err)
		}
		target, err := os.Readlink(filepath.Join(usual, "agent.sock"))
		if (err == nil) != step.linked || step.linked && target != socket {
			t.Errorf("with run_dir %s the link leads to %q (%v)", step.dir, target, err)
		}
	}
}
