package vm

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// A lab needs the images of several releases, and another checkout may use an image of another recipe meanwhile.
func TestOnlyUnusedImagesOfOtherRecipesAreRemoved(t *testing.T) {
	cache := t.TempDir()
	current := digest(recipe) + "-bookworm-" + digest("")
	kept := map[string]bool{current: true, "old-in-use": true, "old": false}
	for slot := range kept {
		if err := os.MkdirAll(filepath.Join(cache, slot, "image"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	used, err := lockDir(filepath.Join(cache, "old-in-use"), unix.LOCK_SH)
	if err != nil {
		t.Fatal(err)
	}
	defer used.Close()

	if err := removeOtherRecipes(cache); err != nil {
		t.Fatal(err)
	}
	for slot, want := range kept {
		if _, err := os.Stat(filepath.Join(cache, slot)); (err == nil) != want {
			t.Errorf("%s: want kept = %t, got %v", slot, want, err)
		}
	}

	image, err := Ensure(t.Context(), cache, "bookworm")
	if err != nil {
		t.Fatal(err)
	}
	defer image.Close()
	if lock, err := lockDir(filepath.Join(cache, current), unix.LOCK_EX|unix.LOCK_NB); err == nil {
		lock.Close()
		t.Error("another checkout can remove an image that is in use")
	}
}
