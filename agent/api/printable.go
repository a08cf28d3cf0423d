package api

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Printable replaces control characters and invalid bytes with Go escape sequences, such as \x1b and \n. Users choose
// descriptions, labels and process names, which must not control the terminal of another user or add a row to a table.
func Printable(s string) string { return escapeControls(s, "") }

// PrintableLines is like Printable, but keeps newlines and tabs.
func PrintableLines(s string) string { return escapeControls(s, "\n\t") }

func escapeControls(s, keep string) string {
	var b strings.Builder
	b.Grow(len(s))
	for s != "" {
		r, size := utf8.DecodeRuneInString(s)
		char := s[:size]
		changesLayout := r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
		control := unicode.IsControl(r) || changesLayout
		unwanted := control && !strings.ContainsRune(keep, r)
		invalid := r == utf8.RuneError && size == 1
		if unwanted || invalid {
			char = strings.Trim(strconv.QuoteToASCII(char), `"`)
		}
		b.WriteString(char)
		s = s[size:]
	}
	return b.String()
}
