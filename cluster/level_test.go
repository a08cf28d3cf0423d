package cluster

import (
	"errors"
	"strings"
	"testing"
)

// color is an enumeration to which level 4 adds a value.
type color string

func (c color) Since() Level {
	if c == "red" {
		return 4
	}
	return FirstLevel
}

func TestLevelOf(t *testing.T) {
	type part struct {
		Weight int `json:"weight,omitzero" since:"3"`
	}
	type record struct {
		part
		Old     string          `json:"old"`
		New     *int            `json:"new,omitempty" since:"2"`
		Dropped []int           `json:"dropped,omitempty" since:"2"`
		Kept    []int           `json:"kept,omitzero" since:"2"`
		Parts   []*part         `json:"parts"`
		Named   map[string]part `json:"named"`
		Colors  map[color]any   `json:"colors"`
		Local   part            `json:"-"`
	}
	for name, c := range map[string]struct {
		value any
		want  Level
	}{
		"nothing":                 {nil, 1},
		"old fields":              {record{Old: "a", Parts: []*part{nil, {}}, Colors: map[color]any{"blue": nil}}, 1},
		"a pointer to zero":       {&record{New: new(0)}, 2},
		"an omitted empty list":   {record{Dropped: []int{}}, 1},
		"an encoded empty list":   {record{Kept: []int{}}, 2},
		"an embedded field":       {record{part: part{1}}, 3},
		"in a list":               {record{Parts: []*part{{}, {1}}}, 3},
		"in a map":                {record{Named: map[string]part{"a": {1}}}, 3},
		"a new value as a key":    {record{Colors: map[color]any{"red": nil}}, 4},
		"a new value as an entry": {Values{"name": color("red")}, 4},
		"a newer backup":          {struct{ Manifest Manifest }{Manifest{Level: 2}}, 2},
		"not encoded":             {record{Local: part{1}}, 1},
	} {
		if got := LevelOf(c.value); got != c.want {
			t.Errorf("%s: the level is %d, want %d", name, got, c.want)
		}
	}
}

func TestOnlyNeighbouringLevelsWorkTogether(t *testing.T) {
	for other, want := range []bool{false, false, true, true, true, false} {
		if got := Level(3).WorksWith(Level(other)); got != want {
			t.Errorf("level 3 works with level %d: %v", other, got)
		}
	}
	if err := CheckPeer("a", "b", FirstLevel); err == nil || !strings.HasSuffix(err.Error(), "upgrade b") {
		t.Errorf("a peer below the oldest level: %v", err)
	}
	if err := CheckPeer("a", "b", CurrentLevel+2); !errors.Is(err, ErrNewer) ||
		!strings.HasSuffix(err.Error(), "upgrade a") {
		t.Errorf("a distant peer: %v", err)
	}
}
