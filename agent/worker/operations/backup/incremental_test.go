package backup

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// withOldFiles returns a container with 16 MiB of files that its last backup on the target has as they are.
func withOldFiles(t *testing.T) (*container, *cluster.BackupTarget) {
	c := newHost(t).newContainer()
	c.needsFlush = true
	c.sh("for f in one two srv/data/three srv/data/four; do head -c 4M /dev/urandom >$f; done; ln one link; sync")
	target := c.newTarget() // takes long enough that the files no longer count as recent
	c.backUp(target)
	return c, target
}

func (c *container) checkRestore(target *cluster.BackupTarget, id string) {
	restored := newHost(c.t).container(102, c.manifest)
	must(c.t, restored.restoreFrom(stored{restored.Repositories, target, id}))
	restored.mount()
	compare(c.t, c.view("/"), restored.view("/"))
}

func TestSecondBackupCopiesOnlyChanges(t *testing.T) {
	t.Parallel()
	c, target := withOldFiles(t)
	c.sh("echo more >>srv/data/three")
	taken := c.take(target)
	defer taken.close()
	if taken.view.Copied > 12<<20 {
		t.Errorf("4 MiB of files have changed, but %d bytes were copied", taken.view.Copied)
	}
	id, _, err := c.upload(t.Context(), target, taken, nil)
	must(t, err)
	c.checkRestore(target, id)
}

// restic reads an unchanged file again if the repository has lost its contents. The copy does not have them either.
func TestLostContentsAreNotReplacedByZeros(t *testing.T) {
	t.Parallel()
	testenv.NeedLong(t)
	c, target := withOldFiles(t)
	packs, _ := filepath.Glob(filepath.Join(target.URL, "data/*/*"))
	for _, pack := range packs {
		if info, err := os.Stat(pack); err == nil && info.Size() > 2<<20 {
			must(t, os.Remove(pack))
		}
	}
	repair := exec.Command(c.Restic, "--no-cache", "--repo", target.URL, "repair", "index")
	repair.Env = append(os.Environ(), "RESTIC_PASSWORD="+target.Secrets.Password)
	must(t, repair.Run())
	taken := c.take(target)
	_, _, err := c.upload(t.Context(), target, taken, nil)
	if must(t, taken.close()); err == nil || !strings.Contains(err.Error(), "has lost data") {
		t.Fatalf("got %v", err)
	}
	id, _ := c.backUp(target)
	c.checkRestore(target, id)
}
