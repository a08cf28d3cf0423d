package template

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	goruntime "runtime"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// registryPrefix marks a source as an image in a registry.
const registryPrefix = "docker://"

// OpenOptions configures OpenSource. The zero value is ready to use.
type OpenOptions struct {
	TempDir   string // where image layers are merged; empty: the system default
	MaxBytes  int64  // of an image's files; 0: DefaultMaxBytes
	Metadata  string // the metadata archive of a split image, whose root file system is the source
	FilesOnly bool   // accept the dump of a container, and omit its settings
	// Notef reports what an image asks for and does not get. It may be nil, and is called while the archive is read.
	Notef func(format string, args ...any)
}

// OpenSource opens a template source as an archive for Import. The source is a tar archive (possibly compressed), a
// root file system directory, a squashfs image, an image of Incus or LXC, or an OCI image: a layout directory or
// archive, the output of `docker save`, or docker://NAME in a registry. Merging the layers of an OCI image needs root.
func OpenSource(ctx context.Context, source string, o OpenOptions) (io.ReadCloser, error) {
	o.MaxBytes = cmp.Or(o.MaxBytes, DefaultMaxBytes)
	if ref, is := strings.CutPrefix(source, registryPrefix); is {
		img, err := pull(ctx, ref, o)
		if err != nil {
			return nil, err
		}
		return flatten(ctx, img, o)
	}
	st, err := os.Stat(source)
	if err != nil {
		return nil, err
	}
	if root, metadata := splitRoot(source); root != "" {
		o.Metadata = metadata
		return OpenSource(ctx, root, o)
	}
	if o.Metadata != "" {
		if err := o.checkMetadata(ctx, o.Metadata); err != nil {
			return nil, err
		}
	}
	switch {
	case st.IsDir() && isLayout(source):
		img, err := fromLayout(source)
		if err != nil {
			return nil, err
		}
		return flatten(ctx, img, o)
	case st.IsDir() && o.FilesOnly:
		return Subtree(ctx, source, ".", SkipVzdump), nil
	case st.IsDir():
		return pipe(func(w io.Writer) error { return TarDir(ctx, source, w) }), nil
	case !st.Mode().IsRegular():
		return nil, errors.New("not a regular file or directory")
	}
	return openFile(ctx, source, o)
}

func (o OpenOptions) limits() ImportOptions {
	return ImportOptions{MaxBytes: o.MaxBytes, MaxEntries: DefaultMaxEntries}
}

// openFile opens an archive that holds a root file system or an image.
func openFile(ctx context.Context, file string, o OpenOptions) (io.ReadCloser, error) {
	kind, err := kindOf(file)
	if err != nil {
		return nil, err
	}
	switch kind {
	case dockerSave:
		img, err := tarball.Image(func() (io.ReadCloser, error) { return openPlain(file) }, nil)
		if err != nil {
			return nil, fmt.Errorf("failed to read the output of docker save: %w", err)
		}
		return flatten(ctx, img, o)
	case ociLayout:
		dir, err := os.MkdirTemp(o.TempDir, "vzcluster-layout-")
		if err != nil {
			return nil, err
		}
		defer os.RemoveAll(dir) // flatten has read everything when it returns
		img, err := fromLayoutArchive(file, filepath.Join(dir, "layout"), o.limits())
		if err != nil {
			return nil, err
		}
		return flatten(ctx, img, o)
	case incusImage:
		return Subtree(ctx, file, imageRoot, o.noteMetadata), nil
	case incusExport:
		if !o.FilesOnly {
			return nil, errDump
		}
		return Subtree(ctx, file, IncusRoot, SkipVzdump), nil
	case machineImage:
		return nil, ErrMachine
	case metadataOnly:
		return nil, errors.New(
			"it is only the metadata of a split image; name the root file system after it, such as rootfs.squashfs",
		)
	}
	switch {
	case o.FilesOnly:
		return Subtree(ctx, file, ".", SkipVzdump), nil
	case needsConverter(file), needsLargeWindow(file):
		return openPlain(file)
	}
	return openStable(file)
}

// needsLargeWindow reports whether an agent would lack the memory to decompress the start of a file.
func needsLargeWindow(file string) bool {
	f, err := os.Open(file)
	if err != nil {
		return false
	}
	defer f.Close()
	plain, done, err := openCompressed(f, AgentWindow)
	defer done()
	if err == nil {
		_, err = plain.Read(make([]byte, 1))
	}
	return errors.Is(err, errWindow)
}

var errBackupFile = errors.New("it is a backup file of vzcluster; restore it with 'vzcluster backup import FILE'")

// archiveKind is what an archive holds.
type archiveKind int

const (
	rootFS archiveKind = iota
	dockerSave
	ociLayout
	incusImage // unified
	incusExport
	machineImage // of Incus, unified
	metadataOnly // of a split image of Incus or LXC
)

// kindOf detects the kind of an archive from the names of its entries. It leaves invalid archives for Import to reject.
func kindOf(file string) (archiveKind, error) {
	f, err := openPlain(file)
	if err != nil {
		return rootFS, nil //nolint:nilerr // Import says what is wrong with it
	}
	defer f.Close()
	layoutOnly := regexp.MustCompile(
		`^(blobs(/.*)?|index\.json|oci-layout|manifest\.json|repositories|(sha256:)?[0-9a-f]{64}(/.*|\.json|\.tar(\.gz)?)?)$`,
	)
	// Only manifest.json fixes the names in the format of docker save, and other programs choose other ones.
	imagePart := regexp.MustCompile(`^([^/]+/){0,2}(VERSION|json|[^/]+\.(json|tar|tgz|tar\.gz|tar\.zst))$`)
	foreignDir := regexp.MustCompile(`^(backup|rootfs|templates)(/|$)`)
	kind := rootFS
	unusual := false
	for in := tarfile.NewReader(f); ; {
		h, err := in.Next()
		if err != nil {
			return kind, nil //nolint:nilerr // the same
		}
		switch entry := path.Clean(h.Name); {
		case entry == ".":
		case !layoutOnly.MatchString(entry):
			mayBeOfImage := h.FileInfo().IsDir() || imagePart.MatchString(entry)
			if mayBeOfImage && !foreignDir.MatchString(entry) {
				unusual = true
			} else if unusual {
				return rootFS, nil
			} else {
				return foreignKind(in, h), nil
			}
		case entry == "manifest.json" && unusual:
			if text, _ := in.Bytes(MaxConfig); listsLayers(text) {
				return dockerSave, nil
			}
			return rootFS, nil
		case entry == "manifest.json":
			if next, err := in.Next(); err == nil && next.Name == "template.tar.zst" {
				return rootFS, errBackupFile
			}
			return dockerSave, nil
		case entry == "oci-layout":
			kind = ociLayout // docker save writes this file too, so keep looking for manifest.json
		}
	}
}

// listsLayers reports whether text is the manifest.json of docker save.
func listsLayers(text []byte) bool {
	var images tarball.Manifest
	return json.Unmarshal(text, &images) == nil && len(images) > 0 && len(images[0].Layers) > 0
}

// openPlain opens and decompresses an archive.
func openPlain(file string) (io.ReadCloser, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	var from io.ReadCloser = f
	if command, debian := converter(f); command != nil {
		defer f.Close()
		if from, err = convert(f, command, debian); err != nil {
			return nil, err
		}
	}
	r, done, err := decompress(bufio.NewReader(from), clientWindow)
	if err != nil {
		from.Close()
		return nil, err
	}
	return &plainFile{r, from, done}, nil
}

type plainFile struct {
	io.Reader
	f    io.Closer
	done func()
}

func (p *plainFile) Close() error {
	p.done()
	return p.f.Close()
}

func isLayout(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "oci-layout"))
	return err == nil
}

// fromLayoutArchive unpacks and reads an OCI layout. It accepts only regular files: a symlink could point outside, and
// a FIFO would block forever.
func fromLayoutArchive(file, dir string, limits ImportOptions) (v1.Image, error) {
	f, err := openPlain(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if _, err := unpack(f, dir, limits, nil); err != nil {
		return nil, fmt.Errorf("failed to read the OCI layout: %w", err)
	}
	left := limits.MaxBytes // holes count here, because the files are read in full
	if err := filepath.Walk(dir, func(name string, info fs.FileInfo, err error) error {
		switch {
		case err != nil || info.IsDir():
			return err
		case !info.Mode().IsRegular():
			return fmt.Errorf("the OCI layout contains %q, which is not a regular file",
				strings.TrimPrefix(name, dir+"/"))
		case info.Size() > left:
			return fmt.Errorf("the OCI layout is larger than %d bytes", limits.MaxBytes)
		}
		left -= info.Size()
		return nil
	}); err != nil {
		return nil, err
	}
	return fromLayout(dir)
}

// fromLayout returns the image for this platform from a layout directory.
func fromLayout(dir string) (v1.Image, error) {
	index, err := layout.ImageIndexFromPath(dir)
	if err != nil {
		return nil, fmt.Errorf("failed to read the OCI layout: %w", err)
	}
	return selectImage(index, 0)
}

// selectImage returns the image for this platform from an index, which may contain other indexes.
func selectImage(index v1.ImageIndex, depth int) (v1.Image, error) {
	m, err := index.IndexManifest()
	if err != nil {
		return nil, fmt.Errorf("failed to read the image index: %w", err)
	}
	if depth > 3 {
		return nil, errors.New("the image's indexes are nested too deeply")
	}
	for _, d := range m.Manifests {
		switch {
		case d.MediaType.IsIndex():
			inner, err := index.ImageIndex(d.Digest)
			if err != nil {
				return nil, fmt.Errorf("failed to read the image index: %w", err)
			}
			if img, err := selectImage(inner, depth+1); err == nil {
				return img, nil
			}
		case d.MediaType.IsImage() && runsHere(d.Platform):
			return index.Image(d.Digest)
		}
	}
	return nil, fmt.Errorf("no image for linux on %s", goruntime.GOARCH)
}

// pull reads an image's manifest from a registry. The layers are downloaded later and checked against their digests.
func pull(ctx context.Context, ref string, o OpenOptions) (v1.Image, error) {
	r, err := name.ParseReference(ref)
	if err != nil {
		return nil, fmt.Errorf("%q is not a valid image name: %w", ref, err)
	}
	options := []remote.Option{
		remote.WithContext(ctx), remote.WithAuthFromKeychain(authn.DefaultKeychain),
		remote.WithPlatform(v1.Platform{OS: "linux", Architecture: goruntime.GOARCH}),
	}
	img, err := remote.Image(r, options...)
	if err != nil {
		return nil, fmt.Errorf("failed to pull image %s: %w", r, err)
	}
	return img, nil
}

// flatten merges the layers of an image and returns the tree as an archive.
func flatten(ctx context.Context, img v1.Image, o OpenOptions) (io.ReadCloser, error) {
	if os.Geteuid() != 0 || goruntime.GOOS != "linux" {
		return nil, errors.New(
			"only root on Linux can merge the layers of an image, because file owners must be preserved",
		)
	}
	dir, err := os.MkdirTemp(o.TempDir, "vzcluster-image-")
	if err != nil {
		return nil, err
	}
	tree := filepath.Join(dir, "tree")
	large := &spool{dir: dir}
	dropped, err := unpackLayers(ctx, img, tree, o.limits(), large)
	if err == nil {
		err = writeConfig(img, tree)
	}
	if err != nil {
		large.close()
		return nil, errors.Join(fmt.Errorf("failed to read the image: %w", err), os.RemoveAll(dir))
	}
	for i := 0; o.Notef != nil && i < len(dropped); i++ {
		o.Notef("%s", dropped[i])
	}
	r, w := io.Pipe()
	go func() {
		err := tarDir(ctx, tree, w, large)
		large.close()
		w.CloseWithError(errors.Join(err, os.RemoveAll(dir)))
	}()
	return r, nil
}

// RegistrySource reports whether a source names an image in a registry.
func RegistrySource(source string) bool { return strings.HasPrefix(source, registryPrefix) }

// runsHere reports whether this host can run an image for the platform. An image may state none.
func runsHere(p *v1.Platform) bool {
	if p == nil {
		return true
	}
	return p.OS == "linux" && p.Architecture == goruntime.GOARCH
}
