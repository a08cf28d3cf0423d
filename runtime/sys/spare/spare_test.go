package spare

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
)

func TestRepair(t *testing.T) {
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for name, c := range map[string]struct {
		accident func(path string)
		want     string
	}{
		"removed":            {func(path string) { os.Remove(path) }, "[1]"},
		"truncated":          {func(path string) { write(path, "[") }, "[1]"},
		"newer than a copy":  {func(path string) { write(path, "[2]") }, "[2]"},
		"removed on purpose": {func(path string) { _ = Remove(path) }, ""},
		"both are damaged": {func(path string) {
			raw, _ := os.ReadFile(path + suffix)
			write(path+suffix, string(raw[:len(raw)-2])+"7]")
			write(path, "[")
		}, "["},
	} {
		path := filepath.Join(t.TempDir(), "file")
		write(path, "[1]")
		Keep(path)
		c.accident(path)
		err := Repair(path, json.Valid)
		if got, _ := os.ReadFile(path); err != nil || string(got) != c.want {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}
