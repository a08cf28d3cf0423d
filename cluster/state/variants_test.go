package state

import (
	"errors"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mutate"
)

// varied is the set of the tests and kinds of commands for which tryVariants has run.
var varied sync.Map

// tryVariants fuzzes a command that a test has applied. The tests of this package bring every command into states that
// accept it, which random input would hardly reach.
func tryVariants(t testing.TB, s *State, c Command) {
	t.Helper()
	_, isTest := t.(*testing.T)
	name, _, _ := strings.Cut(t.Name(), "/")
	type use struct {
		test string
		kind Kind
	}
	_, done := varied.LoadOrStore(use{name, kindOf(c)}, true)
	if isTest && !done && len(s.Containers()) <= 50 {
		checkVariants(t, s, c, uint64(crc32.ChecksumIEEE([]byte(name))))
	}
}

// checkVariants applies variants of a command, which depend on stream. Each must be refused, or give a state that
// survives a snapshot.
func checkVariants(t testing.TB, s *State, c Command, stream uint64) {
	t.Helper()
	entry, err := Encode(c)
	if err != nil {
		return
	}
	count := 3
	seed := uint64(1)
	if testenv.Long() {
		count = 400
		seed = testenv.Seed(t)
	}
	r := rand.New(rand.NewPCG(seed, stream))
	before := dump(t, s)
	for range count {
		body := mutate.JSON(r, entry[2:])
		if variant, err := Decode(slices.Concat(entry[:2], body)); err == nil {
			if err := survives(s, variant); err != nil {
				t.Errorf("%T %s: %v", c, body, err)
			}
		}
	}
	if dump(t, s) != before {
		t.Errorf("a variant of %T has changed the old state", c)
	}
}

// survives applies a command as a replica does, and stores and loads the result.
func survives(s *State, c Command) error {
	next, _, err := s.ApplyAt(c, at(100))
	if errors.Is(err, errPanicked) {
		return err
	}
	if next == s || next.Level() > cluster.CurrentLevel {
		return nil
	}
	var stored, again strings.Builder
	if err := next.Snapshot(&stored); err != nil {
		return err
	}
	loaded, err := ReadState(strings.NewReader(stored.String()))
	if err != nil {
		return err
	}
	if err := loaded.Snapshot(&again); err != nil {
		return err
	}
	if stored.String() != again.String() {
		return errors.New("the state differs after a snapshot")
	}
	return nil
}

// faulty is a command with a programming error.
type faulty struct{}

func (faulty) apply(s *State) (any, error) {
	s.putHost(&cluster.Host{Name: "h9"})
	return s.Container(999).Name, nil
}

func TestCommandThatPanicsIsRefused(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	next, _, err := s.ApplyAt(faulty{}, at(1))
	if next != s || s.Host("h9") != nil || !errors.Is(err, errPanicked) || !strings.Contains(err.Error(), "faulty") {
		t.Errorf("the state has changed, or the error is %v", err)
	}
}

// The other tests apply some commands without the helpers that call tryVariants.
func TestVariantsOfEveryCommand(t *testing.T) {
	created := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"))
	c := created.Container(101)
	running := must(t, created, SetDesired{ID: 101, Desired: cluster.WantRunning},
		ReportContainer{ID: 101, Host: "h1", Generation: c.Generation, State: cluster.Running})
	for i, c := range everyCommand() {
		for _, s := range []*State{created, running} {
			checkVariants(t, s, c, uint64(i))
		}
	}
}
