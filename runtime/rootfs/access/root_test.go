package access

import (
	"os"
	"path/filepath"
	"testing"
)

func TestResolve(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "srv"), 0o755); err != nil {
		t.Fatal(err)
	}
	for link, target := range map[string]string{
		"srv/abs": "/data/sub", "srv/rel": "../../../data", "chain": "srv/rel", "loop": "loop",
	} {
		if err := os.Symlink(target, filepath.Join(dir, link)); err != nil {
			t.Fatal(err)
		}
	}
	r, err := Open(dir, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for name, want := range map[string]string{
		"/": "/", "/srv/": "/srv", "/none/x": "/none/x", "/srv/abs/x": "/data/sub/x", "/chain/x": "/data/x",
		"/loop": "/loop",
	} {
		if got := r.Resolve(name); got != want {
			t.Errorf("%s resolves to %s, want %s", name, got, want)
		}
	}
}
