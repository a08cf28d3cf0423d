package template

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
)

// FuzzImport checks that no archive causes a panic or writes outside of its tree.
func FuzzImport(f *testing.F) {
	f.Add(templatetest.Tiny())
	for _, a := range templatetest.Hostile() {
		f.Add(a)
	}
	f.Fuzz(func(t *testing.T, archive []byte) {
		needRoot(t)
		top := t.TempDir()
		s, err := Open(filepath.Join(top, "store"))
		must(t, err)
		_, err = s.Import(t.Context(), bytes.NewReader(archive), ImportOptions{MaxBytes: 1 << 20, MaxEntries: 100})
		if got := entries(t, top); !slices.Equal(got, []string{"store"}) {
			t.Fatalf("files next to the store: %v", got)
		}
		if got := entries(t, filepath.Join(top, "store")); err != nil && len(got) != 0 {
			t.Fatalf("a refused archive leaves %v", got)
		}
	})
}

// FuzzLayers checks that no second layer causes a panic or writes outside of the tree.
func FuzzLayers(f *testing.F) {
	f.Add(templatetest.Tar(templatetest.File("./etc/.wh.x", ""), templatetest.File("./.wh..wh..opq", "")))
	f.Add(templatetest.Tar(templatetest.Symlink("./bin", "../.."), templatetest.File("./bin/.wh.x", "")))
	for _, a := range templatetest.Hostile() {
		f.Add(a)
	}
	f.Fuzz(func(t *testing.T, layer []byte) {
		needRoot(t)
		top := t.TempDir()
		l, err := newLayerUnpacker(filepath.Join(top, "tree"), ImportOptions{MaxBytes: 1 << 20, MaxEntries: 100}, nil)
		must(t, err)
		defer l.close()
		in := newReader(bytes.NewReader(templatetest.Tiny()))
		for {
			h, err := in.Next()
			if err != nil {
				break
			}
			must(t, l.layerEntry(h, in))
		}
		l.own = map[string]bool{}
		_ = l.apply(bytes.NewReader(layer), "")
		if got := entries(t, top); !slices.Equal(got, []string{"tree"}) {
			t.Fatalf("files next to the tree: %v", got)
		}
	})
}

func digestOf(b string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(b))) }

// openHostile opens an archive that may be an image. It checks that nothing is left behind or changed outside.
func openHostile(t *testing.T, archive []byte) {
	t.Helper()
	needRoot(t)
	top := t.TempDir()
	file, temp := filepath.Join(top, "image.tar"), filepath.Join(top, "temp")
	must(t, os.WriteFile(file, archive, 0o600))
	must(t, os.Mkdir(temp, 0o700))
	if r, err := OpenSource(t.Context(), file, OpenOptions{TempDir: temp, MaxBytes: 1 << 20}); err == nil {
		_, _ = io.Copy(io.Discard, r)
		r.Close()
	}
	if got := entries(t, top); !slices.Equal(got, []string{"image.tar", "temp"}) {
		t.Fatalf("files next to the archive: %v", got)
	}
	if got := entries(t, temp); len(got) != 0 {
		t.Fatalf("the temporary directory holds %v", got)
	}
}

// configOf is the configuration of an image with one layer.
func configOf(layer string) string {
	return `{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":["sha256:` +
		digestOf(layer) + `"]}}`
}

// FuzzDockerSave opens what docker save could have written.
func FuzzDockerSave(f *testing.F) {
	tiny := string(templatetest.Tiny())
	good := `[{"Config":"c.json","RepoTags":["a:1"],"Layers":["l.tar"]}]`
	for _, manifest := range []string{
		good, `[]`, `[{}]`, `[null]`, `[{"Config":"c.json","Layers":["l.tar","l.tar"]}]`,
		`[{"Config":"../c.json","Layers":["/etc/passwd"]}]`,
		`[{"Config":"manifest.json","Layers":["manifest.json"]}]`,
		`[{"Config":"c.json","Layers":["l.tar"],"LayerSources":{"sha256:00":{"size":-1}}}]`,
	} {
		f.Add(manifest, configOf(tiny), tiny)
	}
	for _, config := range []string{
		``, `{}`, `null`, `{"rootfs":{"diff_ids":[""]}}`, `{"rootfs":{"diff_ids":["sha256:..","md5:00"]}}`,
	} {
		f.Add(good, config, tiny)
	}
	f.Fuzz(func(t *testing.T, manifest, config, layer string) {
		name := strings.Repeat("0", 64)
		openHostile(t, templatetest.Tar(templatetest.File("manifest.json", manifest),
			templatetest.File(name+".json", config),
			templatetest.File(name+".tar", layer),
			templatetest.Symlink(name, "manifest.json"), templatetest.File("c.json", config),
			templatetest.File("l.tar", layer)))
	})
}

// FuzzLayout opens what could be an archive of an OCI layout. The names of its parts stand for their digests, so that
// changed ones are still found.
func FuzzLayout(f *testing.F) {
	tiny := string(templatetest.Tiny())
	const (
		image    = `"mediaType":"application/vnd.oci.image.manifest.v1+json"`
		manifest = `{"schemaVersion":2,` + image +
			`,"config":{"mediaType":"application/vnd.oci.image.config.v1+json","size":1,"digest":"sha256:CONFIG"},` +
			`"layers":[{"mediaType":"application/vnd.oci.image.layer.v1.tar","size":1,"digest":"sha256:LAYER"}]}`
		good = `{"schemaVersion":2,"manifests":[{` + image + `,"size":1,"digest":"sha256:MANIFEST"}]}`
	)
	for _, index := range []string{
		good, ``, `{}`, `{"manifests":[null]}`, `{"manifests":[{` + image + `,"digest":"sha256:../../index.json"}]}`,
		`{"manifests":[{"mediaType":"application/vnd.oci.image.index.v1+json","size":1,"digest":"sha256:MANIFEST"}]}`,
		`{"manifests":[{` + image + `,"digest":"sha256:MANIFEST","platform":{"os":"plan9"}}]}`,
	} {
		f.Add(index, manifest, configOf(tiny), tiny)
	}
	f.Add(good, good, configOf(tiny), tiny)
	f.Add(good, `{"layers":[null],"config":null}`, `{}`, tiny)
	f.Fuzz(func(t *testing.T, index, manifest, config, layer string) {
		manifest = strings.NewReplacer("CONFIG", digestOf(config), "LAYER", digestOf(layer)).Replace(manifest)
		index = strings.ReplaceAll(index, "MANIFEST", digestOf(manifest))
		parts := []templatetest.Entry{
			templatetest.File("oci-layout", `{"imageLayoutVersion":"1.0.0"}`), templatetest.File("index.json", index),
		}
		for _, blob := range []string{manifest, config, layer} {
			parts = append(parts, templatetest.File("blobs/sha256/"+digestOf(blob), blob))
		}
		openHostile(t, templatetest.Tar(parts...))
	})
}

// FuzzSource opens any archive.
func FuzzSource(f *testing.F) {
	tiny := string(templatetest.Tiny())
	f.Add(templatetest.Tar(templatetest.File("manifest.json", `[{"Config":"c.json","Layers":["l.tar"]}]`),
		templatetest.File("c.json", configOf(tiny)), templatetest.File("l.tar", tiny)))
	f.Add(templatetest.Tar(templatetest.File("oci-layout", "{}"), templatetest.Symlink("index.json", "/etc/passwd"),
		templatetest.Symlink("blobs", "/etc")))
	f.Add(templatetest.Tar(templatetest.File("oci-layout", "{}"),
		templatetest.Entry{Header: tar.Header{Typeflag: tar.TypeFifo, Name: "index.json", Mode: 0o600}}))
	f.Fuzz(openHostile)
}
