package migrate

import (
	"errors"
	"os"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
)

func TestJournal(t *testing.T) {
	dir := t.TempDir()
	if _, ok, err := loadJournal(LocalDisk{}, dir, "op"); ok || err != nil {
		t.Fatal("found a journal before one was saved", err)
	}
	want := journal{Operation: "op", Container: 101, Stage: stagePrepared}
	if err := want.save(LocalDisk{}, dir); err != nil {
		t.Fatal(err)
	}
	if got, ok, err := loadJournal(LocalDisk{}, dir, "op"); !ok || err != nil || got != want {
		t.Fatalf("got %+v, %v, %v", got, ok, err)
	}
	if err := os.WriteFile(journalFile(dir, "op"), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, _, err := loadJournal(LocalDisk{}, dir, "op"); err != nil || got.Stage != stageResuming {
		t.Fatalf("a truncated journal must count as one whose copy may have run; got %+v, %v", got, err)
	}
	if !(&Target{Disk: LocalDisk{}, Dir: dir}).HasJournal("op") {
		t.Error("a corrupt journal was reported as absent")
	}
}

func TestFixtureJournal(t *testing.T) {
	formattest.Fixture(t, "migration", func(dir string) {
		if err := (journal{"op", 101, "boot", stagePrepared}).save(LocalDisk{}, dir); err != nil {
			t.Fatal(err)
		}
	}, func(t *testing.T, dir string) any {
		j, _, err := loadJournal(LocalDisk{}, dir, "op")
		unfinished, unlisted := Unfinished(LocalDisk{}, dir)
		if err := errors.Join(err, unlisted); err != nil {
			t.Fatal(err)
		}
		return []any{j, j.Stage == stagePrepared, unfinished}
	})
}
