package daemon

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestMain resets the process now, or the agent command would start the tests again.
func TestMain(m *testing.M) {
	testenv.Reset()
	m.Run()
}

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

// An agent must refuse the data of a newer version before anything opens a database or cleans up a directory.
func TestAgentRefusesNewerData(t *testing.T) {
	testenv.NeedRoot(t)
	raise := func(kind formatversion.Kind, dir string) func(string) error {
		return func(top string) error {
			dir := filepath.Join(top, dir)
			return errors.Join(os.MkdirAll(dir, 0o700), kind.Raise(dir, kind.Newest()+1))
		}
	}
	for dir, change := range map[string]func(top string) error{
		"data":                         raise(formatversion.DataDir, "data"),
		"data/containers":              raise(formatversion.DataDir, "data/containers"),
		"data/containers/standbys/107": raise(formatversion.Standby, "data/containers/standbys/107"),
		"run":                          raise(formatversion.RunDir, "run"),
		"data/raft":                    appendUnknownCommand,
	} {
		formattest.Each(t, "host", func(t *testing.T, top string) {
			file := filepath.Join(top, "agent.yaml")
			text := fmt.Sprintf("name: host1\nadvertise: 127.0.0.1:7443\ndata_dir: %s/data\nrun_dir: %[1]s/run\n", top)
			if err := errors.Join(change(top), os.WriteFile(file, []byte(text), 0o600),
				os.MkdirAll(filepath.Join(top, "data/templates/.new-1"), 0o700)); err != nil {
				t.Fatal(err)
			}
			before := formattest.Tree(t, top)
			// If the check fails to stop the agent, the invalid fault directory does, before it touches this machine.
			r := newAgent(t, nil).Run("agent", "--config", file, "--fault-dir", "/dev/null/faults")
			if r.Code != exitNewerData || strings.Count(r.Stderr, "\n") != 1 ||
				!strings.Contains(r.Stderr, filepath.Join(top, dir)+" has ") {
				t.Errorf("%s: %+v", dir, r)
			}
			if diff := cmp.Diff(before, formattest.Tree(t, top)); diff != "" {
				t.Errorf("%s: the agent has changed its files:\n%s", dir, diff)
			}
		})
	}
	unit, _ := os.ReadFile("../../../../runtime/host/units/vzcluster.service")
	if want := fmt.Sprintf("\nRestartPreventExitStatus=%d\n", exitNewerData); !strings.Contains(string(unit), want) {
		t.Errorf("the unit lacks %q, so systemd would restart the agent forever", want)
	}
}

// appendUnknownCommand adds an entry with a valid checksum to the raft log below top.
func appendUnknownCommand(top string) error {
	db, err := raftboltdb.NewBoltStore(filepath.Join(top, "data/raft/raft.db"))
	if err != nil {
		return err
	}
	last, err := db.LastIndex()
	e := &raft.Log{Index: last + 1, Data: []byte("\x7f\xff{}")}
	head := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte{byte(e.Type)}, e.Index), e.Term)
	e.Extensions = binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(append(head, e.Data...)))
	return errors.Join(err, db.StoreLog(e), db.Close())
}
