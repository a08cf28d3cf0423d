package restic

import (
	"os"
	"path/filepath"
	"testing"
)

func TestCacheWithoutAVersionIsRepaired(t *testing.T) {
	r := newRepository(t, t.TempDir()).mustInit(t)
	s := source(t, 1000)
	r.mustBackUp(t, s)
	versions, err := filepath.Glob(filepath.Join(r.CacheDir, "*/version"))
	if err != nil || len(versions) != 1 {
		t.Fatalf("the cache has the versions %q: %v", versions, err)
	}

	must(t, os.WriteFile(versions[0], nil, 0o644))
	id := r.mustBackUp(t, s).ID
	must(t, os.WriteFile(versions[0], []byte{0}, 0o644))
	r.mustRestore(t, id, s)
}
