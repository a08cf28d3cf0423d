package template

import (
	"archive/tar"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
)

// layerOf makes a layer of words: "dir/", "link->target", "name=>hard link target", "device!", "file=content" or
// "file".
func layerOf(words string) []byte {
	var all []templatetest.Entry
	for word := range strings.FieldsSeq(words) {
		name, content, _ := strings.Cut(word, "=")
		e := templatetest.File(name, content)
		if name, target, is := strings.Cut(word, "->"); is {
			e = templatetest.Symlink(name, target)
		} else if name, target, is := strings.Cut(word, "=>"); is {
			e = templatetest.Hardlink(name, target)
		} else if name, is := strings.CutSuffix(word, "!"); is {
			e = templatetest.Device(name, tar.TypeChar, 1, 3)
		} else if strings.HasSuffix(word, "/") {
			e = templatetest.Dir(word)
		}
		all = append(all, e)
	}
	return templatetest.Tar(all...)
}

// wordsOf describes a tree in the words of layerOf.
func wordsOf(t *testing.T, tree string) string {
	var words []string
	must(t, filepath.WalkDir(tree, func(p string, d fs.DirEntry, err error) error {
		switch name := strings.TrimPrefix(p, tree+"/"); {
		case err != nil || p == tree:
		case d.IsDir():
			words = append(words, name+"/")
		case d.Type() == fs.ModeSymlink:
			target, _ := os.Readlink(p)
			words = append(words, name+"->"+target)
		default:
			content, _ := os.ReadFile(p)
			words = append(words, name+"="+string(content))
		}
		return err
	}))
	return strings.Join(words, " ")
}

func TestLayersMerge(t *testing.T) {
	needRoot(t)
	const dir, other = "a/ a/f=1 a/sub/ a/sub/g=1", "z/ z/f=2"
	for _, tc := range []struct{ lower, upper, want string }{
		{dir, "a->z a/.wh.f a/.wh.sub", "a->z"},
		{dir, "a/.wh.f a/.wh.sub a->z", "a->z"},
		{dir, "a->z a/.wh..wh..opq a/sub/.wh.g", "a->z"},
		{dir, "a=3 a/.wh.f a/sub/.wh..wh..opq", "a=3"},
		{dir, "a=>z/f a/.wh.f", "a=2"},
		{dir, "a!", ""},
		{"a=1", "a!", ""},
		{"a=1", "a/ a/f=3", "a/ a/f=3"},
		{"a=1", "a/f=3", "a/ a/f=3"},
		{"a=1", "a->z", "a->z"},
		{"a=1 b=>a", "a=3", "a=3 b=1"},
		{"a->z/f", "a=3", "a=3"},
		{"a->z", "a/ a/f=3", "a/ a/f=3"},
		{"a->z", "a/f=3 a/", "a/ a/f=3"},
		{"a->z", "a/sub/f=3", "a/ a/sub/ a/sub/f=3"},
		{"a->z", "a/.wh..wh..opq a/ a/g=3", "a/ a/g=3"},
		{"a->z", "a/.wh.f", "a->z"},
		{dir, ".wh.a a/ a/h=3", "a/ a/h=3"},
		{dir, "a/ a/h=3 .wh.a", "a/ a/h=3"},
		{dir, "a/f=3 a/.wh.f", "a/ a/f=3 a/sub/ a/sub/g=1"},
		{dir, "a/.wh..wh..opq a/sub/ a/sub/h=3", "a/ a/sub/ a/sub/h=3"},
		{dir, "a/sub/ a/sub/h=3 a/.wh..wh..opq", "a/ a/sub/ a/sub/h=3"},
		{dir, ".wh.a a/.wh.f .wh.missing missing/.wh..wh..opq", ""},
	} {
		tree := filepath.Join(t.TempDir(), "tree")
		image := layersOf(t, layerOf(tc.lower+" "+other), layerOf(tc.upper))
		if _, err := unpackLayers(t.Context(), image, tree, OpenOptions{MaxBytes: 1 << 20}.limits(), nil); err != nil {
			t.Errorf("%q over %q: %v", tc.upper, tc.lower, err)
		} else if got, want := wordsOf(t, tree), strings.TrimSpace(tc.want+" "+other); got != want {
			t.Errorf("%q over %q gives %q, want %q", tc.upper, tc.lower, got, want)
		}
	}
}
