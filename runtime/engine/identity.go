package engine

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
)

// identityImage is the file of a checkpoint that holds the runtime.Identity which its processes rely on.
const identityImage = "vz-identity.img"

func (e *Engine) identity(s runtime.Spec) (runtime.Identity, error) {
	template, err := e.Images.Path(s.Template)
	if err != nil {
		return runtime.Identity{}, err
	}
	return e.Roots.Identity(s, template)
}

// CheckIdentity returns why this host could not provide an identity now. It checks the template only if that is here.
func (e *Engine) CheckIdentity(want runtime.Identity, digest string) error {
	template, err := e.Images.Path(digest)
	if err != nil && !errors.Is(err, runtime.ErrNoTemplate) {
		return err
	}
	return e.Roots.CheckIdentity(want, template)
}

// writeIdentity adds the identity to a checkpoint that has none. Required forbids a restore with other numbers.
func (e *Engine) writeIdentity(s runtime.Spec, images string, required bool) error {
	if exists(filepath.Join(images, identityImage)) {
		return nil
	}
	identity, err := e.identity(s)
	if err != nil {
		return err
	}
	identity.Required = identity.Required || required
	b, err := json.Marshal(identity)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(images, identityImage), b, 0o600)
}

func readIdentity(images string) (*runtime.Identity, error) {
	b, err := readOwn(images, identityImage)
	var identity runtime.Identity
	if err == nil {
		err = json.Unmarshal(b, &identity)
	}
	if err != nil {
		return nil, fmt.Errorf("read the device numbers of a checkpoint: %w", err)
	}
	return &identity, nil
}

func (e *Engine) reserveIdentity(id int, images string) error {
	identity, err := readIdentity(images)
	if err == nil {
		e.Roots.ReserveIdentity(id, *identity)
	}
	return err
}

// reserveIdentities reserves the device numbers of all checkpoints on this host's disk.
func (e *Engine) reserveIdentities() error {
	ids, err := e.List()
	for _, id := range ids {
		snapshots, _ := fs.Glob(os.DirFS(e.Saved(id)), runtime.SnapshotsDir+"/*/"+memory) // the pattern is valid
		for _, images := range append(snapshots, memory) {
			_ = e.reserveIdentity(id, filepath.Join(e.Saved(id), images)) // a restore reports a damaged checkpoint
		}
	}
	return err
}
