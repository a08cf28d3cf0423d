package tree

import (
	"archive/tar"
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// Packer writes files to a tar archive, with their owners, times, hard links, holes and extended attributes.
type Packer struct {
	To      *tarfile.Writer
	Emptied []string // directories that are written without their contents
	Omitted []string // files that are not written
	// the archive has no Details: omit device files, and fail for attributes that it cannot hold
	Alone  bool
	Packed func(bytes int64) // is called with the space that each file takes; may be nil

	files fstree.Reader
}

// Pack writes a path below dir with everything in it. The entries are named relative to dir.
func (p *Packer) Pack(ctx context.Context, dir, file string) error {
	p.files.LinkBytes = fstree.MaxLinkBytes
	p.files.Xattr = func(xattr string) bool { return ofContainer(xattr) && !unusualName(name(xattr)) }
	return Tree{Dir: dir}.with(file, func(top *fstree.Entry) error { return p.files.Read(ctx, top, p.pack) })
}

func (p *Packer) pack(e *fstree.Entry, h *tar.Header) error {
	switch {
	case e.Name == "." && !p.Alone:
		return nil
	case slices.Contains(p.Omitted, e.Name), p.Alone && e.IsDevice():
		return fstree.ErrOmit
	}
	acls, _ := tarfile.HeaderACLs(h) // fails only for the ACLs of other systems
	if !p.Alone && tarfile.HeaderXattrs(h).Size()+acls.Size() > tarfile.MaxXattrs {
		h.PAXRecords = nil // Details has them
	}
	if p.Packed != nil && h.Typeflag != tar.TypeLink {
		defer p.Packed(e.Blocks * 512)
	}
	return descend(e, p.Emptied, e.Pack(p.To, h))
}

// Unpacker writes the entries of an archive from a Packer into a tree whose disks are empty.
type Unpacker struct {
	tree Tree
	dir  *os.File
	out  fstree.Writer
}

// NewUnpacker returns an Unpacker for the tree. The caller must close it.
func (t Tree) NewUnpacker() (*Unpacker, error) {
	dir, err := os.Open(t.Dir)
	return &Unpacker{t, dir, fstree.Writer{Root: fstree.Confined{Dir: dir, Resolve: fstree.NoLinks}}}, err
}

// Unpack writes the current entry of an archive. It refuses every name except Details and those on the disks, and
// omits what the tree's policy drops.
func (u *Unpacker) Unpack(h *tar.Header, content *tarfile.Reader) error {
	file := strings.TrimSuffix(h.Name, "/")
	outside := file != Details && !u.tree.holds(name(file))
	linksOutside := h.Typeflag == tar.TypeLink && !u.tree.holds(name(h.Linkname))
	if outside || linksOutside {
		return fmt.Errorf("%.200q is not a file of the container", h.Name)
	}
	if to, shown := place(file); !u.tree.Policy.Admit(to, shown, h) {
		return nil
	}
	if file == Details && h.Size > maxDetail {
		h.Name = largeDetails
	}
	if path.Dir(file) == Index {
		if err := os.MkdirAll(u.tree.path(Index), 0o700); err != nil {
			return err
		}
	}
	return naming(file, u.out.Write(h, content.Extract))
}

// Finish must be called after the last entry.
func (u *Unpacker) Finish() error { return u.out.Finish() }

// Close releases the tree.
func (u *Unpacker) Close() error { return u.dir.Close() }
