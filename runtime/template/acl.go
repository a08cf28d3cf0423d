//go:build linux

package template

import (
	"archive/tar"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

const (
	maxACLBytes    = 16 << 20 // of all distinct ACLs of an archive, and the paths that have one
	pathOverhead   = 64       // bytes of memory that a path takes besides its text
	maxAccountFile = 4 << 20  // bytes of /etc/passwd or /etc/group
)

// pendingACLs holds the ACLs of a tree until all of it is unpacked. A default ACL that was set earlier would be
// inherited by later entries, and names can be resolved only when /etc/passwd and /etc/group are final.
type pendingACLs struct {
	byName   map[string]*tarfile.ACLs
	distinct map[tarfile.ACLs]*tarfile.ACLs
	bytes    int
	accepted bool // see ImportOptions
}

// record stores the ACLs of an entry, replacing those of an earlier entry with the same name.
func (p *pendingACLs) record(name string, h *tar.Header) error {
	delete(p.byName, name)
	acls, err := tarfile.HeaderACLs(h)
	switch {
	case err != nil:
		return err
	case h.Typeflag == tar.TypeLink:
		if target := p.byName[path.Clean(h.Linkname)]; target != nil {
			return p.keep(name, target)
		}
		return nil
	case h.Typeflag == tar.TypeSymlink, acls.Size() == 0:
		return nil
	case p.byName == nil:
		p.byName = map[string]*tarfile.ACLs{}
		p.distinct = map[tarfile.ACLs]*tarfile.ACLs{}
	}
	if p.distinct[acls] == nil {
		p.bytes += acls.Size() + 2*pathOverhead
		p.distinct[acls] = &acls
	}
	return p.keep(name, p.distinct[acls])
}

func (p *pendingACLs) keep(name string, acls *tarfile.ACLs) error {
	p.bytes += len(name) + pathOverhead
	if p.bytes > maxACLBytes && !p.accepted {
		return fmt.Errorf("the archive's ACLs and their paths need more than %d MiB of memory; "+
			"leave some files out, and copy them later", maxACLBytes>>20)
	}
	p.byName[name] = acls
	return nil
}

// apply sets the recorded ACLs in the tree. If its file system has none, as ZFS by default, they go to the spool.
func (p *pendingACLs) apply(tree fstree.Confined, large *spool) error {
	root, err := os.OpenRoot(tree.Dir.Name())
	if err != nil {
		return err
	}
	defer root.Close()
	read := func(name string) ([]byte, error) { return readRegular(root, name, maxAccountFile) }
	ids := fstree.IDRange(0).HostIDs(&tarfile.Accounts{ReadFile: read})
	for _, name := range slices.Sorted(maps.Keys(p.byName)) {
		e, err := tree.Lookup(name)
		if fstree.NotThere(err) {
			continue // a later layer removed it
		}
		if err == nil {
			x, invalid := p.byName[name].Xattrs(ids)
			err = e.SetXattrs(x)
			if errors.Is(err, fstree.ErrNoACLs) && large != nil {
				err = large.add(e, filepath.Join(tree.Dir.Name(), name), x)
			}
			err = errors.Join(invalid, err, e.Close())
		}
		if err != nil {
			return fmt.Errorf("entry %q: %w", name, err)
		}
	}
	return nil
}
