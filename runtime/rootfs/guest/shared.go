package guest

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
)

// sharedMark starts the comment that lists the checksums of the host's lines. A line that the owner edits thereby
// becomes the owner's. The list is in the file itself, so that no crash can separate the two.
const sharedMark = "# vzcluster keeps your edits, and updates only the lines with these checksums:"

// maxOwnLines bounds the checksums that are read.
const maxOwnLines = 256

// sharedFile is a file with lines of both the host and the container's owner.
type sharedFile struct {
	lines   []line
	marked  bool     // the host has written to it
	removed []string // checksums of the host's lines that the owner has edited or deleted
}

type line struct {
	text string
	ours bool // the host's
}

func (l line) words() []string {
	text, _, _ := strings.Cut(l.text, "#")
	return strings.Fields(text)
}

// key returns the first word, or "".
func (l line) key() string { return append(l.words(), "")[0] }

func (l line) has(word string) bool { return slices.Contains(l.words(), word) }

func (l line) checksum() string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(l.text))) }

// parseShared splits a file.
func parseShared(text string) *sharedFile {
	f := &sharedFile{}
	for l := range strings.Lines(text) {
		list, isMark := strings.CutPrefix(l, sharedMark)
		if !isMark {
			f.lines = append(f.lines, line{text: strings.TrimSuffix(l, "\n")})
			continue
		}
		sums := strings.Fields(list)
		f.removed = sums[:min(len(sums), maxOwnLines)]
		f.marked = true
	}

	for i, l := range f.lines {
		if at := slices.Index(f.removed, l.checksum()); at >= 0 {
			f.lines[i].ours = true
			f.removed = slices.Delete(f.removed, at, at+1)
		}
	}
	return f
}

// claim makes all lines with these keys the host's.
func (f *sharedFile) claim(keys ...string) {
	f.marked = true
	f.removed = nil
	for i, l := range f.lines {
		f.lines[i].ours = slices.Contains(keys, l.key())
	}
}

// update replaces each line of the host with the next wanted line that has its key. It adds the other wanted lines only
// if the owner has removed none.
func (f *sharedFile) update(wanted []line) {
	wanted = slices.Clone(wanted)
	var lines []line
	for _, l := range f.lines {
		if l.ours {
			at := slices.IndexFunc(wanted, func(w line) bool { return w.key() == l.key() })
			if at < 0 {
				continue
			}
			l.text = wanted[at].text
			wanted = slices.Delete(wanted, at, at+1)
		}
		lines = append(lines, l)
	}
	if len(f.removed) == 0 {
		for _, w := range wanted {
			lines = append(lines, line{w.text, true})
		}
	}
	f.lines = lines
}

// String returns the content of the file.
func (f *sharedFile) String() string {
	mark := append([]string{sharedMark}, f.removed...)
	var body strings.Builder
	for _, l := range f.lines {
		if l.ours {
			mark = append(mark, l.checksum())
		}
		body.WriteString(l.text + "\n")
	}
	return strings.Join(mark, " ") + "\n" + body.String()
}
