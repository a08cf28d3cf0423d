package criu

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// firstExtension is the lowest number of a patch that is not a plain fix.
const firstExtension = 50

var (
	patchName   = regexp.MustCompile(`^(\d\d)-([a-z]+(?:-[a-z0-9]+)*)\.patch$`)
	headerField = regexp.MustCompile(`(?m)^(Subject|Test|Files|Needs|Only|SPDX-License-Identifier): (.+)$`)
	hunkStart   = regexp.MustCompile(`^@@ -\d+(?:,\d+)? \+(\d+)`)
)

// patch is a file in the directory patches. extend.sh describes its header.
type patch struct {
	path   string
	number int
	name   string // without the number
	header string
	fields map[string]string
	hunks  []*hunk
}

type hunk struct {
	file  string
	start int      // the index of its first line, after the earlier hunks of the patch
	lines []string // each begins with a space, "+" or "-"
}

func readPatches(t *testing.T) []*patch {
	t.Helper()
	paths, err := filepath.Glob(testenv.Path("runtime/checkpoint/criu/patches/*.patch"))
	testenv.Must(t, err)
	var all []*patch
	for _, path := range paths {
		name := patchName.FindStringSubmatch(filepath.Base(path))
		if name == nil {
			t.Fatalf("%s is not named NN-NAME[-PURPOSE].patch", path)
		}
		header, diff, _ := strings.Cut(readText(t, path), "\n--- a/")
		p := &patch{path: path, name: name[2], header: header, fields: map[string]string{}, hunks: parseHunks(diff)}
		p.number, _ = strconv.Atoi(name[1])
		for _, field := range headerField.FindAllStringSubmatch(header, -1) {
			p.fields[field[1]] = field[2]
		}
		all = append(all, p)
	}
	return all
}

func parseHunks(diff string) (hunks []*hunk) {
	for part := range strings.SplitSeq(diff, "\n--- a/") {
		var current *hunk
		file := strings.Fields(part)[0]
		for line := range strings.Lines(part) {
			line = cmp.Or(strings.TrimSuffix(line, "\n"), " ")
			if m := hunkStart.FindStringSubmatch(line); m != nil {
				number, _ := strconv.Atoi(m[1])
				current = &hunk{file: file, start: number - 1}
				hunks = append(hunks, current)
			} else if current != nil && strings.ContainsAny(line[:1], " +-") {
				current.lines = append(current.lines, line)
			}
		}
	}
	return hunks
}

// list returns the words of a field.
func (p *patch) list(field string) []string { return strings.Fields(p.fields[field]) }

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	testenv.Must(t, err)
	return string(text)
}

// unpackCRIU returns a new directory with the unchanged source that "make setup" has downloaded.
func unpackCRIU(t *testing.T) string {
	t.Helper()
	testenv.NeedPrograms(t, "tar", "xz", "patch")
	const archive = "/var/cache/vzcluster/criu-source.tar.xz"
	if _, err := os.Stat(archive); err != nil {
		testenv.Missing(t, err)
	}
	dir := t.TempDir()
	mustRun(t, "tar", "-x", "--no-same-owner", "--strip-components=1", "-f", archive, "-C", dir)
	return dir
}

func mustRun(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", program, err, out)
	}
	return string(out)
}

// sourceLine is a line that a file of CRIU has had at some time.
type sourceLine struct {
	text               string
	addedBy, removedBy *patch // nil if no patch has
}

// history has the lines of each patched file, including the removed ones.
type history map[string][]*sourceLine

// traceHistory applies the patches in memory.
func traceHistory(t *testing.T, source string, patches []*patch) history {
	t.Helper()
	files := history{}
	for _, p := range patches {
		for _, h := range p.hunks {
			if files[h.file] == nil {
				for line := range strings.Lines(readText(t, filepath.Join(source, h.file))) {
					files[h.file] = append(files[h.file], &sourceLine{text: strings.TrimSuffix(line, "\n")})
				}
			}
			testenv.Must(t, files.apply(p, h))
		}
	}
	return files
}

func (files history) apply(p *patch, h *hunk) error {
	all := files[h.file]
	present := slices.DeleteFunc(slices.Clone(all), func(l *sourceLine) bool { return l.removedBy != nil })
	start := h.find(present)
	if start < 0 {
		return fmt.Errorf("%s does not apply near line %d of %s", p.path, h.start+1, h.file)
	}

	at := slices.Index(all, present[start])
	for _, line := range h.lines {
		if line[0] == '+' {
			all = slices.Insert(all, at, &sourceLine{text: line[1:], addedBy: p})
			at++
			continue
		}
		for all[at].removedBy != nil {
			at++
		}
		if line[0] == '-' {
			all[at].removedBy = p
		}
		at++
	}
	files[h.file] = all
	return nil
}

// find returns the index of the nearest place that the hunk fits, or -1.
func (h *hunk) find(lines []*sourceLine) int {
	old := slices.DeleteFunc(slices.Clone(h.lines), func(line string) bool { return line[0] == '+' })
	same := func(l *sourceLine, line string) bool { return l.text == line[1:] }
	for distance := range len(lines) {
		for _, at := range []int{h.start + distance, h.start - distance} {
			inside := at >= 0 && at+len(old) <= len(lines)
			if inside && slices.EqualFunc(lines[at:at+len(old)], old, same) {
				return at
			}
		}
	}
	return -1
}

// without returns the lines that a file has if some patches are left out.
func (files history) without(file string, omitted []*patch) []*sourceLine {
	return slices.DeleteFunc(slices.Clone(files[file]), func(l *sourceLine) bool {
		removed := l.removedBy != nil && !slices.Contains(omitted, l.removedBy)
		return removed || slices.Contains(omitted, l.addedBy)
	})
}
