package state

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
)

func fullState(t testing.TB) *State {
	s := must(t, NewState(), threeHosts()...)
	s = must(t, s, create(0, "h1"), create(200, "h2"), create(0, "h3"))
	s = must(t, s, PutTemplate{cluster.Template{Name: "deb", Digest: digest("b")}}) // the old one stays by digest
	s = must(t, s, begin("m1", 101, "h1", "h2", 1), CommitMigration{"m1"},
		FinishMigration{Operation: "m1", Result: cluster.MoveResult{To: "h2"}})
	s = must(t, s, begin("m2", 102, "h3", "h1", 1))
	s = must(t, s, BeginPlan{cluster.Operation{
		ID: "d", Kind: cluster.OpDrain,
		Plan: cluster.Plan{Host: "h3", Steps: []cluster.Move{{Container: 102, Operation: "m2"}}},
	}})
	s = must(t, s, SetPolicy{cluster.Policy{Placement: cluster.Pack, CPUPercent: 200}},
		SetHost{Name: "h3", Reserve: &cluster.Resources{RAM: gib}})
	return must(t, s, SetDesired{ID: 200, Desired: cluster.WantDestroyed}, RemoveContainer{200, "h2", 1})
}

func TestSnapshot(t *testing.T) {
	for name, s := range map[string]*State{"empty": NewState(), "full": fullState(t)} {
		t.Run(name, func(t *testing.T) {
			text := dump(t, s)
			got, err := ReadState(strings.NewReader(text))
			if err != nil {
				t.Fatal(err)
			}
			if again := dump(t, got); again != text {
				t.Errorf("it came back as\n%s, was\n%s", again, text)
			}
		})
	}
}

// State outside the snapshot's lists must survive too: the restored state behaves exactly like the original.
func TestRestoredStateMatchesOriginal(t *testing.T) {
	s := fullState(t)
	restored, err := ReadState(strings.NewReader(dump(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []Command{
		create(0, "h3"), create(200, "h3"),
		CommitMigration{"m2"},
		AddTemplateCopy{digest("a"), "h2"},
		RemoveHost{Name: "h1"},
		create(200, "h3"),
		FinishMigration{Operation: "m2", At: at(9)},
	} {
		a, ra, ea := s.Apply(c)
		b, rb, eb := restored.Apply(c)
		if (ea == nil) != (eb == nil) || !reflect.DeepEqual(ra, rb) {
			t.Errorf("%T: original %v %v, restored %v %v", c, ra, ea, rb, eb)
		}
		s, restored = a, b
	}
	if dump(t, s) != dump(t, restored) {
		t.Error("they drifted apart")
	}
}

func TestReadStateBadInput(t *testing.T) {
	for name, tc := range map[string]struct {
		text string
		kind error
	}{
		"nothing":    {"", nil},
		"no JSON":    {"hello", nil},
		"no version": {"{}", cluster.ErrInvalid},
		"newer":      {fmt.Sprintf(`{"version": %d, "hosts": 7}`, formatversion.State.Newest()+1), cluster.ErrNewer},
		"cut off":    {dump(t, fullState(t))[:300], nil},
	} {
		s, err := ReadState(strings.NewReader(tc.text))
		if err == nil || s != nil || (tc.kind != nil && !errors.Is(err, tc.kind)) {
			t.Errorf("%s: read %v, %v", name, s, err)
		}
	}
	s, err := ReadState(strings.NewReader(`{"version": 1, "hosts": [null]}`))
	if err != nil || len(s.Hosts()) != 0 {
		t.Errorf("null in a list: %v, %v", s, err)
	}
	if _, ct := apply[*cluster.Container](t, must(t, s, threeHosts()...), create(0, "h1")); ct.ID != cluster.FirstCTID {
		t.Errorf("a snapshot without a counter led to CTID %d", ct.ID)
	}
}

func TestFixtureState(t *testing.T) {
	formattest.Fixture(t, "state", func(dir string) {
		log, err := os.ReadFile("testdata/replay.json") // it has more kinds of records
		replayed, unread := ReadState(bytes.NewReader(log))
		if err = errors.Join(err, unread); err != nil {
			t.Fatal(err)
		}
		files := map[string][]byte{"full": []byte(dump(t, fullState(t))), "replayed": []byte(dump(t, replayed))}
		for i, c := range everyCommand() {
			files[fmt.Sprintf("command-%03d", i)], _ = Encode(c) // the reader reports an empty file
		}
		for name, content := range files {
			if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}, func(t *testing.T, dir string) any {
		found := map[string]any{}
		files, _ := os.ReadDir(dir)
		for _, f := range files {
			raw, _ := os.ReadFile(filepath.Join(dir, f.Name()))
			if !strings.HasPrefix(f.Name(), "command") {
				s, err := ReadState(bytes.NewReader(raw))
				if err != nil {
					t.Fatal(err)
				}
				found[f.Name()] = json.RawMessage(dump(t, s))
			} else if c, err := Decode(raw); err != nil {
				t.Errorf("%s: %v", f.Name(), err)
			} else {
				found[f.Name()] = []any{kindOf(c), c}
			}
		}
		return found
	})
}
