//go:build linux

package image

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
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/tarfile"
)

// layerUnpacker unpacks the layers of an OCI image on top of each other. Layers are untrusted like any archive: the
// unpacker writes their entries, and whiteouts remove files only inside the tree.
type layerUnpacker struct {
	*unpacker
	tree *os.Root
	own  map[string]bool // names in the current layer, including their parents
}

func newLayerUnpacker(tree string, limits ImportOptions) (*layerUnpacker, error) {
	f, err := makeTree(tree)
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(tree)
	if err != nil {
		f.Close()
		return nil, err
	}
	u := &unpacker{root: f, dirs: map[string]time.Time{}, limits: limits}
	return &layerUnpacker{unpacker: u, tree: root, own: map[string]bool{}}, nil
}

func (l *layerUnpacker) close() {
	l.closeParent()
	l.root.Close()
	l.tree.Close()
}

// apply unpacks one layer and verifies the digest of its uncompressed archive.
func (l *layerUnpacker) apply(r io.Reader, digest string) error {
	l.own = map[string]bool{}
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
	if name != "." && !strings.HasPrefix(name, "dev/") {
		if err := l.removeReplaced(name, h.Typeflag == tar.TypeDir); err != nil {
			return err
		}
	}
	for up := name; up != "." && !l.own[up]; up = path.Dir(up) {
		if err := l.keep(up); err != nil {
			return err
		}
		l.own[up] = true
	}
	return l.write(name, h, r)
}

// removeReplaced removes a directory of a lower layer that an entry of another type replaces.
func (l *layerUnpacker) removeReplaced(name string, dir bool) error {
	if l.own[name] {
		return nil // same layer: the rules for plain archives apply
	}
	st, err := l.lstat(name)
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("entry %q: %w", name, err)
	}
	if is := st.Mode&unix.S_IFMT == unix.S_IFDIR; is && !dir {
		return l.remove(name)
	}
	return nil
}

// lstat stats a name without following any symlink.
func (l *layerUnpacker) lstat(name string) (st unix.Stat_t, err error) {
	dir, err := openBeneath(l.root, path.Dir(name))
	if err != nil {
		return st, err
	}
	defer dir.Close()
	return st, unix.Fstatat(int(dir.Fd()), path.Base(name), &st, unix.AT_SYMLINK_NOFOLLOW)
}

// applyWhiteout removes the files that a whiteout entry hides. Missing files are not an error.
func (l *layerUnpacker) applyWhiteout(entry string) error {
	dir, name, all := parseWhiteout(entry)
	if name != "" {
		return l.remove(path.Join(dir, name))
	}
	if !all {
		return nil // a private marker of an image builder
	}
	f, err := openBeneath(l.root, dir)
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("the path of whiteout %q goes through a link or a file", entry)
	}
	names, err := f.Readdirnames(-1)
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	for _, n := range names {
		if n = path.Join(dir, n); !l.own[n] {
			if err := l.remove(n); err != nil {
				return err
			}
		}
	}
	return nil
}

// remove deletes a name recursively. It stays inside the tree and follows no symlink.
func (l *layerUnpacker) remove(name string) error {
	_, err := l.lstat(name)
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("the path of the whiteout of %q goes through a link or a file", name)
	}
	l.closeParent()
	return l.tree.RemoveAll(name)
}

func unpackLayers(ctx context.Context, img v1.Image, tree string, limits ImportOptions) error {
	layers, err := img.Layers()
	if err != nil {
		return err
	}
	config, err := img.ConfigFile()
	if err != nil {
		return err
	}
	want := config.RootFS.DiffIDs
	if len(layers) == 0 || len(layers) != len(want) || len(layers) > maxLayers {
		return fmt.Errorf("the image has %d layers and %d layer digests", len(layers), len(want))
	}
	l, err := newLayerUnpacker(tree, limits)
	if err != nil {
		return err
	}
	defer l.close()
	for i, layer := range layers {
		r, err := layer.Uncompressed()
		if err == nil {
			err = l.apply(contextReader{ctx, r}, want[i].String())
			err = errors.Join(err, r.Close())
		}
		if err != nil {
			return fmt.Errorf("layer %d: %w", i+1, err)
		}
	}
	return l.finish()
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
