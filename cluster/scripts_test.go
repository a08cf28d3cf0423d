package cluster

import (
	"errors"
	"maps"
	"strings"
	"testing"
)

func TestScripts(t *testing.T) {
	s := Scripts(nil).With(Scripts{"start": {Text: "a"}, "mount": {Text: "b", TimeMS: 5}})
	if next := s.With(Scripts{"start": {}}); !maps.Equal(next, Scripts{"mount": {Text: "b", TimeMS: 5}}) ||
		len(s) != 2 {
		t.Errorf("without one they are %v, and were %v", next, s)
	}
	if names := s.Names(); len(names) != 2 || names["mount"] != (Script{TimeMS: 5}) {
		t.Errorf("their names are %v", names)
	}
	if err := s.Check(); err != nil {
		t.Error(err)
	}
	for name, bad := range map[string]Scripts{
		"no such time": {"boot": {Text: "x"}}, "too long": {"start": {Text: strings.Repeat("x", MaxScript+1)}},
		"too slow": {"start": {Text: "x", TimeMS: 3600_000}}, "negative": {"start": {Text: "x", TimeMS: -1}},
	} {
		if err := bad.Check(); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
