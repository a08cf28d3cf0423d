package checkpoint

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

type sample struct{ N int }

func sampleFile(e Encoding[sample]) File[sample] {
	return File[sample]{Name: "vz-sample.img", Limit: 16, Encoding: e, Validate: func(s sample) error {
		if s.N < 0 {
			return errors.New("negative")
		}
		return nil
	}}
}

var must = testenv.Must

func checkStored[T any](t *testing.T, f File[T], value T, want string) {
	t.Helper()
	for _, f.Durable = range []bool{false, true} {
		images := t.TempDir()
		must(t, f.Write(images, value))
		stored, err := os.ReadFile(f.Path(images))
		must(t, err)
		info, err := os.Stat(f.Path(images))
		must(t, err)
		if string(stored) != want || info.Mode() != 0o600 {
			t.Errorf("stored %q with mode %v, want %q", stored, info.Mode(), want)
		}

		read, err := f.Read(images)
		if err != nil || fmt.Sprint(read) != fmt.Sprint(value) {
			t.Errorf("read %v, want %v: %v", read, value, err)
		}
	}
}

func TestStoredBytes(t *testing.T) {
	checkStored(t, sampleFile(JSON[sample]()), sample{1}, `{"N":1}`)
	checkStored(t, sampleFile(StrictJSON[sample]()), sample{1}, `{"N":1}`)
	checkStored(t, sampleFile(JSONLine[sample]()), sample{1}, `{"N":1}`+"\n")
	checkStored(t, File[[]byte]{Name: "full", Limit: 2, Encoding: Bytes()}, []byte{0, 255}, "\x00\xff")
	checkStored(t, DroppedDatagrams, 42, "42")
}

func TestMissingFile(t *testing.T) {
	images := t.TempDir()
	f := sampleFile(JSON[sample]())
	must(t, f.Write(images, sample{1}))
	for _, want := range []bool{true, false} {
		if got, err := f.Exists(images); err != nil || got != want {
			t.Errorf("exists: %v, want %v: %v", got, want, err)
		}
		must(t, f.Remove(images))
	}

	if got, err := f.Read(images); err != nil || got.N != 0 {
		t.Errorf("an optional file: %v, %v", got, err)
	}
	f.Required = true
	if _, err := f.Read(images); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a required file: %v", err)
	}
}

func TestHostileContent(t *testing.T) {
	f := sampleFile(StrictJSON[sample]())
	for content, want := range map[string]error{
		``:                  ErrInvalid,
		`{"N":1`:            ErrInvalid,
		`{"N":-1}`:          ErrInvalid,
		`{"N":1,"new":1}`:   ErrInvalid,
		`{"N":1}          `: ErrTooLarge,
	} {
		images := t.TempDir()
		must(t, os.WriteFile(f.Path(images), []byte(content), 0o600))
		got, err := f.Read(images)
		if !errors.Is(err, want) || got.N != 0 {
			t.Errorf("%q: got %v and %v, want %v", content, got, err, want)
		}
	}
}

func TestFileWithoutASizeIsBounded(t *testing.T) {
	images := t.TempDir()
	f := sampleFile(JSON[sample]())
	must(t, os.Symlink("/dev/zero", f.Path(images)))
	if _, err := f.Read(images); !errors.Is(err, ErrInvalid) {
		t.Error(err)
	}
}

func TestReadErrorIsNotInvalidContent(t *testing.T) {
	images := t.TempDir()
	must(t, os.Mkdir(Footprint.Path(images), 0o700))
	if _, err := Footprint.Read(images); err == nil || errors.Is(err, ErrInvalid) {
		t.Error(err)
	}
}

func TestFailedDurableWriteKeepsTheFile(t *testing.T) {
	images := t.TempDir()
	f := sampleFile(JSON[sample]())
	f.Durable = true
	must(t, f.Write(images, sample{1}))
	if err := f.Write(images, sample{math.MaxInt}); !errors.Is(err, ErrTooLarge) {
		t.Errorf("a value above the limit: %v", err)
	}
	if got, err := f.Read(images); err != nil || got.N != 1 {
		t.Errorf("read %v, %v", got, err)
	}
}

func TestDamagedFootprintCountsAsMissing(t *testing.T) {
	images := t.TempDir()
	must(t, os.WriteFile(Footprint.Path(images), nil, 0o600))
	if f, err := LoadFootprint(images, 1<<20); err != nil || f.Limit != 1<<20 {
		t.Errorf("got %+v: %v", f, err)
	}
}
