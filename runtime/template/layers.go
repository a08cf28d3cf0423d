//go:build linux

package template

import (
	"archive/tar"
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// layerUnpacker unpacks the layers of an OCI image on top of each other. Layers are untrusted like any archive: the
// unpacker writes their entries, and whiteouts remove files only inside the tree. The result is what an overlay of the
// layers would show, so it does not depend on where in its layer a whiteout is.
type layerUnpacker struct {
	*unpacker
	tree   *os.Root
	own    map[string]bool // names in the current layer, including their parents
	hidden map[string]bool // directories among those that have nothing of lower layers left
	paths  int             // bytes; see maxPathBytes
}

// maxPathBytes limits the memory for the paths of an image. Only clients unpack images.
const maxPathBytes = 512 << 20

func newLayerUnpacker(tree string, limits ImportOptions, large *spool) (*layerUnpacker, error) {
	u, err := newUnpacker(tree, limits, large)
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(tree)
	if err != nil {
		u.root.Dir.Close()
		return nil, err
	}
	return &layerUnpacker{unpacker: u, tree: root, own: map[string]bool{}, hidden: map[string]bool{}}, nil
}

func (l *layerUnpacker) close() {
	l.root.Dir.Close()
	l.tree.Close()
}

// apply unpacks one layer and verifies the digest of its uncompressed archive.
func (l *layerUnpacker) apply(r io.Reader, digest string) error {
	l.own = map[string]bool{}
	l.hidden = map[string]bool{}
	sum := sha256.New()
	all := bufio.NewReaderSize(io.TeeReader(&limitReader{r: r, left: l.limits.MaxBytes}, sum), 256<<10)
	for in := newReader(all); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if err := l.layerEntry(h, in); err != nil {
			return err
		}
	}
	if _, err := io.Copy(io.Discard, all); err != nil {
		return err
	}
	if got := "sha256:" + hex.EncodeToString(sum.Sum(nil)); got != digest {
		return fmt.Errorf("%w: %s, not %s", ErrDigest, got, digest)
	}
	return nil
}

func (l *layerUnpacker) layerEntry(h *tar.Header, r *tarfile.Reader) error {
	name, err := l.check(h, r.DataSize())
	if err != nil {
		return err
	}
	if strings.HasPrefix(path.Base(name), whiteout) {
		return l.applyWhiteout(name)
	}
	if h.Typeflag != tar.TypeXGlobalHeader && !strings.HasPrefix(name, "dev/") {
		if err := l.claim(name, h.Typeflag == tar.TypeDir); err != nil {
			return fmt.Errorf("entry %q: %w", h.Name, err)
		}
	}
	return l.write(name, h, r)
}

// claim makes a name and its parents part of the current layer. It removes what a lower layer has there, unless both
// are directories. A parent without an entry of its own therefore replaces a link too.
func (l *layerUnpacker) claim(name string, dir bool) error {
	if name == "." || l.own[name] {
		return nil // same layer: the rules for plain archives apply
	}
	if err := l.claim(path.Dir(name), true); err != nil {
		return err
	}
	if l.paths += len(name) + pathOverhead; l.paths > maxPathBytes {
		return fmt.Errorf("the paths in the image need more than %d MiB of memory; leave some files out",
			maxPathBytes>>20)
	}
	l.own[name] = true
	kind, err := l.kind(name)
	merges := dir && kind == unix.S_IFDIR
	if err != nil || kind == 0 || merges {
		return err
	}
	return l.remove(name)
}

// kind returns the type of a file without following any symlink, or 0 if it is missing. A name below a link or a file
// is missing: following the link would reach files that the layer does not mean.
func (l *layerUnpacker) kind(name string) (uint32, error) {
	e, err := l.root.Lookup(name)
	if fstree.NotThere(err) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	return e.Mode & unix.S_IFMT, e.Close()
}

// applyWhiteout removes the files of lower layers that a whiteout entry hides. Missing files are not an error.
func (l *layerUnpacker) applyWhiteout(entry string) (err error) {
	switch dir, name, all := parseWhiteout(entry); {
	case name != "":
		err = l.hide(path.Join(dir, name), false)
	case all:
		err = l.hide(dir, true)
	} // otherwise it is a private marker of an image builder
	if err != nil {
		return fmt.Errorf("entry %q: %w", entry, err)
	}
	return nil
}

// hide removes what lower layers have below a name, and at the name itself unless onlyBelow is set.
func (l *layerUnpacker) hide(name string, onlyBelow bool) error {
	kind, err := l.kind(name)
	switch {
	case err != nil || kind == 0:
		return err
	case !onlyBelow && !l.own[name]:
		return l.remove(name)
	case kind != unix.S_IFDIR || l.hidden[name]:
		return nil
	}
	if l.own[name] || name == "." {
		l.hidden[name] = true
	}
	f, err := l.root.OpenFile(name, unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	names, err := f.Readdirnames(-1)
	err = errors.Join(err, f.Close())
	for i := 0; err == nil && i < len(names); i++ {
		err = l.hide(path.Join(name, names[i]), false)
	}
	return err
}

// remove deletes a name recursively. Call it only if kind has found the name, which rules out links on the way.
func (l *layerUnpacker) remove(name string) error {
	parent, err := l.out.Enter(name) // the parent keeps its times
	if err != nil {
		return err
	}
	defer parent.Close()
	return l.tree.RemoveAll(name)
}

// unpackLayers merges the layers of an image in a new directory, and returns notes on what it has dropped.
func unpackLayers(
	ctx context.Context, img v1.Image, tree string, limits ImportOptions, large *spool,
) ([]string, error) {
	layers, err := img.Layers()
	if err != nil {
		return nil, err
	}
	config, err := img.ConfigFile()
	if err != nil {
		return nil, err
	}
	want := config.RootFS.DiffIDs
	if len(layers) == 0 || len(layers) != len(want) || len(layers) > maxLayers {
		return nil, fmt.Errorf("the image has %d layers and %d layer digests", len(layers), len(want))
	}
	l, err := newLayerUnpacker(tree, limits, large)
	if err != nil {
		return nil, err
	}
	defer l.close()
	for i, layer := range layers {
		r, err := layer.Uncompressed()
		if err == nil {
			err = l.apply(contextReader{ctx, r}, want[i].String())
			err = errors.Join(err, r.Close())
		}
		if err != nil {
			return nil, fmt.Errorf("layer %d: %w", i+1, err)
		}
	}
	return l.policy.Notes(), l.finish()
}

// maxLayers is far above the layer count of real images.
const maxLayers = 256

// Name prefix of a whiteout, and name of an opaque whiteout.
const whiteout, opaque = ".wh.", ".wh..wh..opq"

// parseWhiteout returns what a layer entry removes from the lower layers: one name in dir, or all of dir.
func parseWhiteout(entry string) (dir, name string, all bool) {
	dir, base := path.Split(path.Clean(entry))
	dir = path.Clean(dir)
	if base == opaque {
		return dir, "", true
	}
	if rest, is := strings.CutPrefix(base, whiteout); is && !slices.Contains([]string{"", ".", ".."}, rest) {
		return dir, rest, false
	}
	return "", "", false
}
