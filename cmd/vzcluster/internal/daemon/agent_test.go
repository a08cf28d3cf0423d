package daemon

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/config"
)

func TestAgentPrintsItsConfiguration(t *testing.T) {
	r := newAgent(t, nil).Run("agent", "--print-config")
	if r.Code != 0 || r.Stderr != "" {
		t.Fatalf("%+v", r)
	}
	if _, err := config.Parse([]byte(r.Stdout)); err != nil {
		t.Errorf("what was printed is refused: %v", err)
	}
}

func TestAgentRefusesABadConfiguration(t *testing.T) {
	file := filepath.Join(t.TempDir(), "agent.yaml")
	if err := os.WriteFile(file, []byte("name: host1\nlisten: :7443\nlables: {}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := newAgent(t, nil).Run("agent", "--config", file)
	if want := `unknown key "lables" in line 3`; r.Code != 2 || !strings.Contains(r.Stderr, want) ||
		strings.Count(r.Stderr, "\n") != 1 {
		t.Errorf("%+v, want exit code 2 and one line with %q", r, want)
	}
	absent := filepath.Join(t.TempDir(), "absent.yaml")
	if r := newAgent(t, nil).Run("agent", "--config", absent); r.Code != 2 || !strings.Contains(r.Stderr, absent) {
		t.Errorf("%+v, want exit code 2 and the file's name", r)
	}
}
