package commands

import (
	"hash/fnv"
	"math/rand/v2"
)

// Theme selects a random share of the commands and flags, which a series of steps then prefers to all others. With all
// of them equally present, a later command mostly undoes what an earlier one has prepared, and rare flags never meet.
// This is swarm testing (Groce and others, ISSTA 2012). The zero Theme prefers nothing.
type Theme uint64

// NewTheme returns a random theme.
func NewTheme(random *rand.Rand) Theme { return Theme(random.Uint64() | 1) }

const (
	themeShare   = 0.3  // of the commands, and of the flags
	outsideTheme = 0.04 // the share of its weight that any other command keeps
	commonFlag   = 0.6  // the probability from which a flag is left as it is
	outsideFlag  = 0.3  // the share of its probability that a rarer flag keeps outside the theme
)

func (t Theme) has(name string) bool {
	hash := fnv.New64a()
	hash.Write([]byte(name))
	return rand.New(rand.NewPCG(uint64(t), hash.Sum64())).Float64() < themeShare
}

// weight returns the weight of a row. Its mean over all themes is about that of the table.
func (t Theme) weight(r row) float64 {
	switch {
	case t == 0, r.traits&upkeep != 0:
		return r.weight
	case t.has(r.name):
		return r.weight / themeShare
	}
	return r.weight * outsideTheme
}

// chance returns the probability of a flag that has the probability p without a theme. A flag is in a theme for all
// commands that take it.
func (t Theme) chance(flag string, p float64) float64 {
	switch {
	case t == 0, p >= commonFlag:
		return p
	case t.has("--" + flag):
		return min(p/themeShare, 0.9)
	}
	return p * outsideFlag
}
