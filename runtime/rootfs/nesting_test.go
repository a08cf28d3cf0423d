package rootfs

import (
	"errors"
	"log/slog"
	"os"
	"path"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestPodmanSettings(t *testing.T) {
	testenv.NeedRoot(t)
	for file, written := range map[string]bool{
		podmanStorage[1:] + "/overlay-layers/layers.lock": true,
		podmanStorage[1:] + "/overlay-layers/layers.json": false,
		"etc/containers": false, // not a directory
	} {
		root, err := os.OpenRoot(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		defer root.Close()
		if err := errors.Join(root.MkdirAll(path.Dir(file), 0o755), root.WriteFile(file, nil, 0o644)); err != nil {
			t.Fatal(err)
		}
		r := &Roots{log: slog.New(slog.DiscardHandler)}
		if err := r.Personalize(runtime.Spec{Hostname: "web", Nesting: true}, root.Name()); err != nil {
			t.Errorf("with /%s: %v", file, err)
		}
		if _, err := root.Stat(storageFile); (err == nil) != written {
			t.Errorf("with /%s, the settings give %v", file, err)
		}
	}
}
