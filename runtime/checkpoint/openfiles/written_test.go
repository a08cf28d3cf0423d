package openfiles

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestSocketFilesAreFoundThroughLinks(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	testenv.Must(t, err)
	testenv.Must(t, os.Mkdir(dir+"/real", 0o700))
	testenv.Must(t, os.Symlink(dir+"/real", dir+"/link"))
	listener, err := net.Listen("unix", dir+"/link/s")
	testenv.Must(t, err)
	defer listener.Close()

	var found []string
	eachSocketFile(os.Getpid(), func(path string) { found = append(found, path) })
	if !slices.Contains(found, dir+"/real/s") {
		t.Errorf("found only %q", found)
	}
}
