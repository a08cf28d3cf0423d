package replace

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/rootfs"
	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mounttest"
)

func TestMain(m *testing.M) { os.Exit(mounttest.Run(m.Run)) }

// The next template lacks the directories that were renamed, or has other files in them.
func TestKeepCopiesRenamedDirectories(t *testing.T) {
	testenv.NeedRoot(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	sh := func(dir, script string) string {
		t.Helper()
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
		return strings.Join(strings.Fields(string(out)), " ")
	}
	dir := t.TempDir()
	sh(dir, `mkdir -p old/opt/a/sub old/opt/b old/usr/c/deep/kept old/srv new/opt/a new/opt/a2 new/srv
		for f in opt/a/same opt/a/gone opt/a/sub/f opt/b/f usr/c/deep/kept/f usr/c/other opt/plain; do echo old >old/$f; done
		ln old/opt/a/same old/opt/a/link; chown -R 33 old/usr/c/deep; chown 34 old/opt/a/same
		for f in opt/a/f opt/a2/f opt/plain; do echo new >new/$f; done`)
	roots, err := rootfs.New(rootfs.Config{Dir: filepath.Join(dir, "containers"), Storage: storage.Images{Thin: true}})
	must(err)
	layers := rootfs.NewLayers(roots, nil)
	spec := runtime.Spec{ID: 101, UIDBase: 2_000_000, Limits: runtime.Limits{Disk: runtime.Space{Bytes: 16 << 20}}}
	t.Cleanup(func() { must(roots.Remove(spec.ID)) })
	root, err := roots.Mount(t.Context(), spec, filepath.Join(dir, "old"))
	must(err)
	for from, to := range map[string]string{"opt/a": "opt/a2", "opt/b": "srv/b", "usr/c": "usr/c2"} {
		must(os.Rename(filepath.Join(root, from), filepath.Join(root, to)))
	}
	sh(root, "rm opt/a2/gone; echo changed >opt/a2/same")

	k := keeper{base: spec.UIDBase, root: func() (string, error) { return root, nil }}
	k.old, err = layers.Layer(spec.ID)
	must(err)
	k.fresh, err = layers.NextLayer(t.Context(), spec, "")
	must(err)
	for _, name := range []string{"opt", "srv/b", "usr/c2/deep/kept"} {
		must(k.keep(t.Context(), name))
	}
	if err := k.keep(t.Context(), "usr/c/other"); err == nil {
		t.Error("a path that was renamed away is accepted")
	}
	must(k.finish())
	k.close()
	must(layers.ExchangeLayer(spec))

	root, err = roots.Mount(t.Context(), spec, filepath.Join(dir, "new"))
	must(err)
	for script, want := range map[string]string{
		"grep -r . . | sort": "./opt/a2/link:changed ./opt/a2/same:changed ./opt/a2/sub/f:old ./opt/plain:new " +
			"./srv/b/f:old " +
			"./usr/c2/deep/kept/f:old",
		"ls -A; stat -c %h opt/a2/link":                              "opt srv usr 2",
		"stat -c %u opt/a2 opt/a2/same usr/c2/deep usr/c2/deep/kept": "2000000 2000034 2000033 2000033",
	} {
		if got := sh(root, script); got != want {
			t.Errorf("%s:\n got %s\nwant %s", script, got, want)
		}
	}
}
