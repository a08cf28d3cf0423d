// Package tarfile adds sparse files and POSIX ACLs to archive/tar. The standard reader returns holes as zeros and
// limits the number of holes, and the standard writer cannot describe them. Here the cost of a file depends only on its
// data. The package also has the Policy for the device files and extended attributes of all untrusted archives.
//
// The one rule for callers: pass every entry to a Policy, and decide where it may be written, because names, links and
// owners in a header are not checked.
package tarfile

import (
	"archive/tar"
	"bytes"
	"fmt"
	"strconv"
	"strings"
)

const blockSize = 512

// block is a raw tar header. archive/tar interprets its fields, except for those that delimit entries and holes.
type block [blockSize]byte

// Offsets in a block.
const (
	sizeAt     = 124
	checksumAt = 148
	typeAt     = 156
	numberSize = 12
)

// padding returns how many bytes follow n bytes of content up to the next block.
func padding(n int64) int64 { return -n & (blockSize - 1) }

// checksums returns the sum of the block's bytes, unsigned as POSIX says and signed as some old archivers compute it.
func (b *block) checksums() (unsigned, signed int64) {
	for i, c := range b {
		if i >= checksumAt && i < typeAt {
			c = ' '
		}
		unsigned += int64(c)
		signed += int64(int8(c))
	}
	return unsigned, signed
}

func (b *block) valid() bool {
	stored, err := parseNumber(b[checksumAt:typeAt])
	if err != nil {
		return false
	}
	unsigned, signed := b.checksums()
	return stored == unsigned || stored == signed
}

func (b *block) updateChecksum() {
	sum, _ := b.checksums()
	copy(b[checksumAt:typeAt], fmt.Sprintf("%06o\x00 ", sum))
}

func (b *block) size() (int64, error) { return parseNumber(b[sizeAt : sizeAt+numberSize]) }

// appendWithBody appends the header, with its size set to that of body, and the padded body.
func (b block) appendWithBody(to, body []byte) []byte {
	copy(b[sizeAt:], fmt.Sprintf("%011o\x00", len(body)))
	b.updateChecksum()
	to = append(append(to, b[:]...), body...)
	return append(to, make([]byte, padding(int64(len(body))))...)
}

// parseNumber parses a non-negative header field: octal text, or big-endian binary if the first bit is set.
func parseNumber(field []byte) (int64, error) {
	if field[0] == 0x80 {
		var n int64
		for _, c := range field[1:] {
			if n>>55 != 0 {
				return 0, tar.ErrHeader
			}
			n = n<<8 | int64(c)
		}
		return n, nil
	}
	text := string(bytes.Trim(field, " \x00"))
	if text == "" {
		return 0, nil
	}
	return parseInt(text, 8)
}

func parseInt(text string, base int) (int64, error) {
	n, err := strconv.ParseUint(text, base, 63)
	if err != nil {
		return 0, tar.ErrHeader
	}
	return int64(n), nil
}

// cutRecord splits the first record, "LENGTH KEY=VALUE\n", off the body of a PAX header.
func cutRecord(body string) (key, value, rest string, err error) {
	digits, _, _ := strings.Cut(body, " ")
	n, err := parseInt(digits, 10)
	inRange := int64(len(digits))+2 <= n && n <= int64(len(body))
	if err != nil || !inRange || body[n-1] != '\n' {
		return "", "", "", tar.ErrHeader
	}
	key, value, _ = strings.Cut(body[len(digits)+1:n-1], "=")
	return key, value, body[n:], nil
}

// appendRecord appends a PAX record. Its length field counts its own digits.
func appendRecord(body []byte, key, value string) []byte {
	text := " " + key + "=" + value + "\n"
	n := len(text)
	for n != len(text)+len(strconv.Itoa(n)) {
		n++
	}
	return append(strconv.AppendInt(body, int64(n), 10), text...)
}
