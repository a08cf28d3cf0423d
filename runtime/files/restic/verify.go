package restic

import (
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strconv"
)

// DamageError is an ErrDamaged that names the snapshots which use the damaged data.
type DamageError struct {
	error
	// Snapshots holds prefixes of their IDs. A snapshot also counts if it uses only an intact part of a damaged file.
	Snapshots []string
	Partial   bool // some damage could not be traced, so other snapshots may be affected too
}

func (e *DamageError) Unwrap() error { return e.error }

var (
	// damagedObject matches what restic check says about a file of data, a part of a file's contents, or a directory.
	damagedObject = regexp.MustCompile(`^(pack) ([0-9a-f]{64})(?: ` +
		`contains|:)|(blob) ([0-9a-f]{64}) not found in index$|^error for (tree) ([0-9a-f]{8}):`)
	foundSnapshot = regexp.MustCompile(`^\.\.\. (?:in|which belongs to) snapshot ([0-9a-f]{8})`)
)

// Verify checks that the repository has the data of every snapshot, and with readData also reads all of it. It returns
// a *DamageError if data is missing or wrong.
func (r Repository) Verify(ctx context.Context, readData bool) error {
	objects := map[string]map[string]bool{"pack": {}, "blob": {}, "tree": {}}
	err := r.reading(ctx,
		call{args: []string{"check", "--read-data=" + strconv.FormatBool(readData)}, message: func(line []byte) {
			match := damagedObject.FindStringSubmatch(string(line))
			for i := 1; i < len(match); i += 2 {
				if match[i] != "" {
					objects[match[i]][match[i+1]] = true
				}
			}
		}})
	if !errors.Is(err, ErrDamaged) {
		return err
	}
	const most = 10_000 // IDs on one command line
	found := map[string]bool{}
	partial := false
	for kind, ids := range objects {
		for some := range slices.Chunk(slices.Sorted(maps.Keys(ids)), most) {
			failed := r.run(ctx,
				call{args: append([]string{"find", "--no-lock", "--" + kind}, some...), line: func(line []byte) {
					if match := foundSnapshot.FindSubmatch(line); match != nil {
						found[string(match[1])] = true
					}
				}})
			partial = partial || failed != nil
		}
	}
	return &DamageError{err, slices.Sorted(maps.Keys(found)), partial || len(found) == 0}
}
