package replica

import (
	"os"
	"testing"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/standby"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// plainDisks treats images as plain files.
type plainDisks struct{ worker.Disks }

func (plainDisks) RemoveImages(path string) error { return os.RemoveAll(path) }

func (plainDisks) MarkImage(string) error { return nil }

func (plainDisks) VerifyImage(string) (unchanged runtime.Integrity, _ error) { return unchanged, nil }

func (plainDisks) StatImage(image string) (runtime.ImageInfo, error) {
	_, err := os.Stat(image)
	return runtime.ImageInfo{}, err
}

// A host may fail between the clones and the promotion. If the container then runs elsewhere, those clones are old.
func TestClonesOfATakeoverServeOnlyTheirGeneration(t *testing.T) {
	const id = 101
	k := &Keeper{Dir: t.TempDir(), Disks: plainDisks{}}
	cp := k.copyOf(id)
	var l label
	relabel := func(generation uint64) (hasClones bool) {
		var err error
		l, err = k.labelShared(t.Context(), id, l, label{assignment: assignment{Created: 1, Generation: generation}})
		testenv.Must(t, err)
		st, err := cp.Status()
		testenv.Must(t, err)
		return st.Complete
	}
	relabel(1)
	testenv.Must(t, os.WriteFile(cp.Image(""), nil, 0o600), cp.Declare([]standby.DiskInfo{{}}))
	if !relabel(1) {
		t.Error("a second attempt of the takeover has lost its clones")
	}
	if relabel(3) {
		t.Error("a later takeover would promote the old clones")
	}
}
