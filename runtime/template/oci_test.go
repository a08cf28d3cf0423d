package template

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
)

// layersOf makes an image of archives.
func layersOf(t *testing.T, archives ...[]byte) v1.Image {
	t.Helper()
	img := empty.Image
	for _, a := range archives {
		l, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
			return io.NopCloser(bytes.NewReader(a)), nil
		})
		must(t, err)
		img, err = mutate.AppendLayers(img, l)
		must(t, err)
	}
	return img
}

// threeLayers is an image whose upper layers change and hide what is below.
func threeLayers(t *testing.T) v1.Image {
	t.Helper()
	return layersOf(t,
		templatetest.Tiny(templatetest.File("./etc/gone", "x"), templatetest.File("./etc/changed", "old"),
			templatetest.Dir("./opt/"), templatetest.File("./opt/old", "x"),
			templatetest.Dir("./becomes-file/"), templatetest.File("./becomes-file/x", "x"),
			templatetest.File("./becomes-dir", "x"), templatetest.Symlink("./link", "etc")),
		templatetest.Tar(templatetest.File("./etc/.wh.gone", ""), templatetest.File("./etc/changed", "new"),
			templatetest.File("./opt/new", "kept"),
			templatetest.File("./opt/.wh..wh..opq", ""), templatetest.File("./becomes-file", "file"),
			templatetest.Dir("./becomes-dir/"), templatetest.File("./becomes-dir/y", "y"),
			templatetest.File("./.wh.link", ""), templatetest.Hardlink("./bin/ash", "bin/sh")),
		templatetest.Tar(templatetest.Dir("./link/"), templatetest.File("./link/file", "no link any more")),
	)
}

// imported opens a source and imports it; it returns the tree.
func imported(t *testing.T, source string, o OpenOptions) (string, error) {
	t.Helper()
	o.TempDir = t.TempDir()
	r, err := OpenSource(t.Context(), source, o)
	if err != nil {
		return "", err
	}
	defer r.Close()
	s := open(t)
	info, err := s.Import(t.Context(), r, ImportOptions{})
	if err != nil {
		return "", err
	}
	if left := entries(t, o.TempDir); len(left) != 0 {
		t.Errorf("the temporary directory holds %v", left)
	}
	return s.Path(info.Digest)
}

func TestOpenImages(t *testing.T) {
	needRoot(t)
	dir, img := t.TempDir(), threeLayers(t)
	tag, err := name.NewTag("example.com/three:1")
	must(t, err)
	saved := filepath.Join(dir, "saved.tar")
	must(t, tarball.WriteToFile(saved, tag, img))
	onDisk := filepath.Join(dir, "layout")
	_, err = layout.Write(onDisk, mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: img}))
	must(t, err)
	packed := filepath.Join(dir, "layout.tar")
	f, err := os.Create(packed)
	must(t, err)
	must(t, errors.Join(TarDir(context.Background(), onDisk, f), f.Close()))
	server := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	defer server.Close()
	ref := strings.TrimPrefix(server.URL, "http://") + "/some/three:1"
	remoteTag, err := name.NewTag(ref)
	must(t, err)
	must(t, remote.Write(remoteTag, img))
	for what, source := range map[string]string{
		"docker save": saved, "layout": onDisk, "layout archive": packed, "registry": registryPrefix + ref,
	} {
		t.Run(what, func(t *testing.T) {
			tree, err := imported(t, source, OpenOptions{})
			must(t, err)
			for file, want := range map[string]string{
				"etc/changed": "new", "opt/new": "kept", "becomes-file": "file", "becomes-dir/y": "y",
				"link/file": "no link any more", "bin/ash": "no real shell",
			} {
				if got, err := os.ReadFile(filepath.Join(tree, file)); err != nil || string(got) != want {
					t.Errorf("%s holds %q: %v", file, got, err)
				}
			}
			if got := entries(t, filepath.Join(tree, "opt")); !slices.Equal(got, []string{"new"}) {
				t.Errorf("/opt holds %v", got)
			}
			if got := entries(t, filepath.Join(tree, "etc")); slices.Contains(got, "gone") ||
				slices.ContainsFunc(got, func(n string) bool { return strings.HasPrefix(n, whiteout) }) {
				t.Errorf("/etc holds %v", got)
			}
		})
	}
	if _, err := imported(t, registryPrefix+ref+"-none", OpenOptions{}); err == nil ||
		!strings.Contains(err.Error(), "failed to pull image") {
		t.Errorf("an image that is not there: %v", err)
	}
}

// TestOpenOther checks that sources which are not images pass through unchanged.
func TestOpenOther(t *testing.T) {
	dir := t.TempDir()
	plain := filepath.Join(dir, "rootfs.tar")
	must(t, os.WriteFile(plain, templatetest.Tiny(templatetest.File("./oci-layout", "x")), 0o600))
	r, err := OpenSource(t.Context(), plain, OpenOptions{})
	must(t, err)
	got, err := io.ReadAll(r)
	if want, _ := os.ReadFile(plain); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the archive was changed: %v", err)
	}
	r.Close()
	for _, source := range []string{filepath.Join(dir, "none"), "/dev/null", registryPrefix + "Not A Name"} {
		if _, err := OpenSource(t.Context(), source, OpenOptions{}); err == nil {
			t.Errorf("%s was opened", source)
		}
	}
}

// TestHostileLayers checks that the second layer of an image cannot escape the tree.
func TestHostileLayers(t *testing.T) {
	needRoot(t)
	top := t.TempDir()
	outside := filepath.Join(top, "outside")
	must(t, os.Mkdir(outside, 0o755))
	must(t, os.WriteFile(filepath.Join(outside, "secret"), []byte("good"), 0o600))
	layers := templatetest.Hostile()
	for _, harmless := range []string{
		"no root file system", "no files", "nothing", "dev is a link", "etc is a link", "no archive", "gzip of nothing",
		"zstd of nothing", "xz of nothing",
	} {
		delete(layers, harmless) // harmless as an upper layer, or not a layer at all
	}
	delete(layers, "tree becomes a file") // invalid only within a single layer
	for _, truncated := range []string{"truncated between files"} {
		delete(layers, truncated) // its digest matches the truncated data
	}
	link := templatetest.Symlink("./out", "../../../outside")
	for what, entry := range map[string]templatetest.Entry{
		"whiteout through a link": templatetest.File("./out/.wh.secret", ""),
		"opaque through a link":   templatetest.File("./out/.wh..wh..opq", ""),
		"whiteout of dots":        templatetest.File("./.wh...", "x"),
	} {
		layers[what] = templatetest.Tar(link, entry)
	}
	for what, layer := range layers {
		dir, err := os.MkdirTemp(top, "x")
		must(t, err)
		_, err = unpackLayers(t.Context(), layersOf(t, templatetest.Tiny(), layer), filepath.Join(dir, "tree"),
			OpenOptions{MaxBytes: 1 << 30}.limits(), nil)
		if skipped := strings.HasPrefix(what, "whiteout ") ||
			strings.HasPrefix(what, "opaque "); err == nil && !skipped {
			t.Errorf("%s: it was taken", what)
		}
		if got := entries(t, outside); !slices.Equal(got, []string{"secret"}) {
			t.Fatalf("%s: outside there are %v", what, got)
		}
	}
}

// A layer that does not match the digest in the image's configuration is rejected.
func TestLayerDigest(t *testing.T) {
	needRoot(t)
	l, err := newLayerUnpacker(filepath.Join(t.TempDir(), "tree"),
		ImportOptions{MaxBytes: 1 << 20, MaxEntries: 100}, nil)
	must(t, err)
	defer l.close()
	if err := l.apply(bytes.NewReader(templatetest.Tiny()), "sha256:"+strings.Repeat("0", 64)); !errors.Is(err,
		ErrDigest) {
		t.Errorf("a layer with another digest: %v", err)
	}
}

// Names that start with a dot keep it, also at the top of the tree.
func TestTarDirKeepsLeadingDots(t *testing.T) {
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, ".hidden"), nil, 0o600))
	var archive bytes.Buffer
	must(t, TarDir(t.Context(), dir, &archive))
	if !bytes.Contains(archive.Bytes(), []byte("./.hidden\x00")) {
		t.Error("the archive has no ./.hidden")
	}
}

func TestManifestIdentifiesAnImageWithOtherNames(t *testing.T) {
	dir, file := templatetest.Dir, templatetest.File
	manifest := file("manifest.json", `[{"Config":"config.json","Layers":["a/layer.tar"]}]`)
	for name, c := range map[string]struct {
		archive []byte
		want    archiveKind
	}{
		"directories": {
			templatetest.Tar(file("config.json", "{}"), dir("a"), file("a/VERSION", "1.0"), file("a/layer.tar", ""),
				manifest), dockerSave,
		},
		"flat":           {templatetest.Tar(file("base.tar.gz", ""), manifest), dockerSave},
		"other manifest": {templatetest.Tar(dir("app"), file("manifest.json", `{"name":"app"}`)), rootFS},
		"root":           {templatetest.Tar(dir("bin"), file("bin/sh", ""), manifest), rootFS},
		"inner rootfs":   {templatetest.Tar(dir("bin"), dir("rootfs"), file("rootfs/file", "")), rootFS},
	} {
		archive := filepath.Join(t.TempDir(), "archive")
		if err := os.WriteFile(archive, c.archive, 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := kindOf(archive); got != c.want || err != nil {
			t.Errorf("%s: kind %d, %v; want %d", name, got, err, c.want)
		}
	}
}
