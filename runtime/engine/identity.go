package engine

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
)

// identities stores the device numbers of a container in its checkpoints and keeps them reserved.
type identities struct {
	dir       dataDir
	templates runtime.Templates
	roots     runtime.Identities
	tmpfs     runtime.TmpfsCopier
}

// identityImage is the file of a checkpoint that holds the runtime.Identity which its processes rely on.
var identityImage = checkpoint.File[runtime.Identity]{
	Name:     "vz-identity.img",
	Limit:    maxImageFile,
	Required: true,
	Encoding: checkpoint.JSON[runtime.Identity](),
}

func (i *identities) read(s runtime.Spec) (runtime.Identity, error) {
	template, err := i.templates.Path(s.Template)
	if err != nil {
		return runtime.Identity{}, err
	}
	return i.roots.Identity(s, template)
}

// save adds the identity to a checkpoint that has none. Required forbids a restore with other numbers.
func (i *identities) save(s runtime.Spec, images string, required bool) error {
	if saved, err := identityImage.Exists(images); saved || err != nil {
		return err
	}
	identity, err := i.read(s)
	if err != nil {
		return err
	}
	identity.Required = identity.Required || required
	return identityImage.Write(images, identity)
}

// require saves the device numbers on which the result of scanner.Databases relies.
func (i *identities) require(s runtime.Spec, images string, found []runtime.Process) error {
	identity, err := i.read(s)
	if err != nil {
		return err
	}
	if err := checkpoint.RequireDevices(images, found, s.Mounts, identity.Required); err != nil {
		return err
	}
	hasDatabase := slices.ContainsFunc(found, func(p runtime.Process) bool { return len(p.Databases) > 0 })
	return i.save(s, images, hasDatabase)
}

func readIdentity(images string) (*runtime.Identity, error) {
	identity, err := identityImage.Read(images)
	if err == nil {
		identity.Databases, err = checkpoint.VolumeDatabases.Read(images)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read the device numbers of a checkpoint: %w", err)
	}
	return &identity, nil
}

func (i *identities) reserve(id int, images string) error {
	identity, err := readIdentity(images)
	if err == nil {
		i.roots.ReserveIdentity(id, *identity, i.tmpfs.TmpfsMinors(images)...)
	}
	return err
}

// reserveAll reserves the device numbers of all checkpoints on this host's disk.
func (i *identities) reserveAll() error {
	ids, err := i.dir.list()
	for _, id := range ids {
		snapshots, _ := fs.Glob(os.DirFS(i.dir.saved(id)), runtime.SnapshotsDir+"/*/"+memory) // the pattern is valid
		for _, images := range append(snapshots, memory) {
			_ = i.reserve(id, filepath.Join(i.dir.saved(id), images)) // a restore reports a damaged checkpoint
		}
	}
	return err
}
