package raftstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
)

// The fixture has a snapshot, a log that continues it, the applied position and a mark.
func TestFixtureRaft(t *testing.T) {
	formattest.Fixture(t, "raft", func(dir string) {
		s := open(t, newNetwork(), dir, "h1")
		if err := s.Bootstrap("h1", "h1"); err != nil {
			t.Fatal(err)
		}
		mustApply(t, leaderOf(t, s), initCommand())
		mustApply(t, s, tokenCommand("in-snapshot"))
		err := s.Snapshot()
		mustApply(t, s, tokenCommand("in-log"))
		mark := Mark{3, cluster.LogPosition{Term: 2, Index: 5}, cluster.LogPosition{Term: 1, Index: 4}}
		if err := errors.Join(err, s.Close(), os.WriteFile(dir+"/mark", mark.encode(), 0o600)); err != nil {
			t.Fatal(err)
		}
	}, func(t *testing.T, dir string) any {
		if err := errors.Join(CheckFormat(dir+"/h1"), Verify(dir+"/h1")); err != nil {
			t.Fatal(err)
		}
		s := open(t, newNetwork(), dir, "h1")
		lastKnown := text(t, s.State())
		if replayed := text(t, leaderOf(t, s).State()); replayed != lastKnown || !hasToken(s, "in-log") {
			t.Errorf("the last known state is\n%s\nand the log gives\n%s", lastKnown, replayed)
		}
		return []any{json.RawMessage(lastKnown), s.Members(), readMark(dir + "/mark")}
	})
}

func TestCheckFormatTellsNewerDataFromDamage(t *testing.T) {
	newer := fmt.Appendf(nil, `{"version": %d, "hosts": 7}`, formatversion.State.Newest()+1)
	addEntry := func(dir string, checked bool) error {
		db := openForWriting(t, Config{Dir: dir}.logPath())
		last, err := db.LastIndex()
		to := map[bool]raft.LogStore{true: checkedLog{db}, false: db}[checked]
		return errors.Join(err, to.StoreLog(&raft.Log{Index: last + 1, Data: []byte("\x7f\xff{}")}), db.Close())
	}
	next := cluster.CurrentLevel + 1
	commands := func(all ...state.Command) func(string) error {
		return func(dir string) error {
			db := openForWriting(t, Config{Dir: dir}.logPath())
			last, err := db.LastIndex()
			for _, c := range all {
				data, invalid := state.Encode(c)
				last++
				err = errors.Join(err, invalid, checkedLog{db}.StoreLog(&raft.Log{Index: last, Data: data}))
			}
			return errors.Join(err, db.Close())
		}
	}
	addSnapshot := func(dir string) error {
		snapshots, err := raft.NewFileSnapshotStore(dir, 2, new(bytes.Buffer))
		if err != nil {
			return err
		}
		_, encoder := raft.NewInmemTransport("")
		sink, err := snapshots.Create(raft.SnapshotVersionMax, 100, 10, raft.Configuration{}, 1, encoder)
		if err != nil {
			return err
		}
		_, err = sink.Write(newer)
		return errors.Join(err, sink.Close())
	}
	damageLog := func(dir string) error { return os.WriteFile(Config{Dir: dir}.logPath(), newer, 0o600) }
	for name, c := range map[string]struct {
		change func(dir string) error
		newer  bool
	}{
		"a newer entry":    {func(dir string) error { return addEntry(dir, true) }, true},
		"a damaged entry":  {func(dir string) error { return addEntry(dir, false) }, false},
		"a raise":          {commands(state.UpdateHost{Name: "h1", Level: next}, state.RaiseLevel{Level: next}), true},
		"a newer host":     {commands(state.UpdateHost{Name: "h1", Level: next}), false},
		"a refused raise":  {commands(state.RaiseLevel{Level: next}), false},
		"a newer snapshot": {addSnapshot, true},
		"a damaged log":    {damageLog, false},
		"both":             {func(dir string) error { return errors.Join(addSnapshot(dir), damageLog(dir)) }, true},
		"a damaged snapshot": {func(dir string) error {
			files, _ := filepath.Glob(dir + "/snapshots/*/state.bin")
			return os.WriteFile(files[0], newer, 0o600)
		}, false},
	} {
		formattest.Each(t, "raft", func(t *testing.T, dir string) {
			if err := c.change(dir + "/h1"); err != nil {
				t.Fatal(err)
			}
			before := formattest.Tree(t, dir)
			if err := CheckFormat(dir + "/h1"); errors.Is(err, cluster.ErrNewer) != c.newer || !c.newer && err != nil {
				t.Errorf("%s: %v", name, err)
			}
			if !maps.Equal(before, formattest.Tree(t, dir)) {
				t.Errorf("%s: the check has changed the directory", name)
			}
		})
	}
}
