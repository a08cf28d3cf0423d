package vm

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
	"testing"
)

// Two checkouts may need different images at the same time. Neither may remove the image that the other is using.
func TestImageInUseIsKept(t *testing.T) {
	cache := t.TempDir()
	sum := sha256.Sum256([]byte(recipe))
	ours, old := filepath.Join(cache, hex.EncodeToString(sum[:6])), filepath.Join(cache, "old")
	for _, dir := range []string{ours, old} {
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	image, err := Ensure(t.Context(), cache)
	if err != nil {
		t.Fatal(err)
	}
	there := func(dir string) bool { _, err := os.Stat(dir); return err == nil }
	for _, want := range []bool{true, false} {
		if err := removeUnused(filepath.Join(cache, "*")); err != nil {
			t.Fatal(err)
		}
		if there(ours) != want || there(old) {
			t.Errorf("image in use exists = %t, want %t; unused image exists = %t", there(ours), want, there(old))
		}
		if want {
			if err := image.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}
