package command

import (
	"slices"
	"strings"
)

// isDisruptive reports whether a command or flag stops, deletes or overwrites something.
func isDisruptive(name string) bool {
	return slices.Contains(strings.Fields(`
		destroy rm remove stop restart suspend reinstall failover recover shutdown down kill leave drain cordon park
		empty clear delete switch revoke reject rotate uninstall release gc deny logout consolidate maintain
		force yes now all offline disabled discard-memory unbind unpublish ip-del nic-del`), name)
}

// Suggest returns the name that the user has probably mistyped, or "". It returns no name that could be the opposite of
// word, and a disruptive one only for a slip of a single key.
func Suggest(word string, names []string) string {
	for _, f := range foreignFlags() {
		applies := f.commands == "" && len(word) > 1 && isOneOf(f.typed, word)
		if applies && slices.Contains(names, f.means) {
			return f.means
		}
	}
	limit := 1
	if len(word) >= 7 {
		limit = 2
	}
	var nearest []string
	for _, name := range names {
		d := editDistance(word, name)
		if len(word) > 2 && strings.HasPrefix(name, word) {
			d = min(d, 1)
		}
		switch {
		case d > limit || len(word) < 2 || !startsAlike(word, name):
		case d < limit:
			limit = d
			nearest = []string{name}
		default:
			nearest = append(nearest, name)
		}
	}
	swaps := slices.DeleteFunc(slices.Clone(nearest), func(name string) bool { return !hasSameLetters(word, name) })
	switch {
	case len(swaps) == 1 && !isDisruptive(swaps[0]):
		return swaps[0]
	case len(nearest) == 1 && isSlip(word, nearest[0]):
		return nearest[0]
	case len(nearest) == 0 || slices.ContainsFunc(nearest, isDisruptive):
		return "" // a harmless name that is as near, such as start for stop, may be its opposite
	}
	return nearest[0]
}

// startsAlike reports whether two words start alike. A prefix such as un-, de- or re- changes the meaning.
func startsAlike(a, b string) bool {
	for _, prefix := range []string{"un", "de", "dis", "re", "no"} {
		if a == prefix+b || b == prefix+a {
			return false
		}
	}
	if a[0] == b[0] {
		return true
	}
	return len(a) == len(b) && a[0] == b[1] && a[1] == b[0]
}

// isSlip reports whether word is name with one mistake that does not look like another word. In a short name, that
// is only a swap or a missing letter.
func isSlip(word, name string) bool {
	if editDistance(word, name) != 1 {
		return false
	}
	lacksLetter := len(name) > 3 && len(word) < len(name)
	return hasSameLetters(word, name) || len(name) >= 6 || lacksLetter
}

func hasSameLetters(a, b string) bool {
	return slices.Equal(slices.Sorted(slices.Values([]byte(a))), slices.Sorted(slices.Values([]byte(b))))
}

// editDistance returns how many letters must be inserted, removed, replaced or swapped to turn a into b.
func editDistance(a, b string) int {
	d := make([][]int, len(a)+1)
	for i := range d {
		d[i] = make([]int, len(b)+1)
		for j := range d[i] {
			switch {
			case i == 0 || j == 0:
				d[i][j] = i + j
			case a[i-1] == b[j-1]:
				d[i][j] = d[i-1][j-1]
			default:
				d[i][j] = 1 + min(d[i-1][j-1], d[i-1][j], d[i][j-1])
				canSwap := i > 1 && j > 1
				if canSwap && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
					d[i][j] = min(d[i][j], 1+d[i-2][j-2])
				}
			}
		}
	}
	return d[len(a)][len(b)]
}
