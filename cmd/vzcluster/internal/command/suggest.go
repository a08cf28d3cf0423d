package command

import (
	"slices"
	"strings"
)

// synonym maps a command or flag of Docker, kubectl, Incus or Proxmox to its name here.
func synonym(word string) string {
	return map[string]string{
		"delete": "destroy", "show": "list", "inspect": "show", "info": "show", "config": "set", "move": "migrate", "mv": "migrate", "launch": "run", "kill": "stop", "pause": "suspend", "node": "host", "nodes": "host", "image": "template", "images": "template",
		"memory": "ram", "m": "ram", "cores": "cpus", "p": "publish", "port": "publish", "v": "volume", "mount": "bind", "n": "name", "hostport": "publish", "size": "disk",
	}[word]
}

// Suggest returns the name that the user may have meant, or "".
func Suggest(word string, names []string) string {
	if other := synonym(word); slices.Contains(names, other) {
		return other
	}
	best, at := "", 3 // at most two edits
	for _, n := range names {
		d := editDistance(word, n)
		if len(word) > 2 && strings.HasPrefix(n, word) {
			d = min(d, 1)
		}
		if d < at && d < min(len(n), len(word)) {
			best, at = n, d
		}
	}
	return best
}

// editDistance returns the Levenshtein distance between a and b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			diagonal, row[j+1] = row[j+1], min(diagonal+cost, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
