package tarfile

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// aclEntry has the layout of struct posix_acl_xattr_entry.
type aclEntry struct {
	Tag, Perm uint16
	ID        uint32
}

// The kernel's tags, in the order in which it expects the entries.
const (
	tagOwner uint16 = 1 << iota
	tagUser
	tagOwningGroup
	tagGroup
	tagMask
	tagOther
)

const (
	aclVersion = 2
	noID       = ^uint32(0)
	permChars  = "rwx"
)

var tagNames = map[uint16]string{
	tagOwner: "user", tagUser: "user", tagOwningGroup: "group", tagGroup: "group", tagMask: "mask", tagOther: "other",
}

func (e aclEntry) named() bool { return e.Tag == tagUser || e.Tag == tagGroup }

func parseBinary(value []byte) ([]aclEntry, error) {
	const headerSize, entrySize = 4, 8
	if len(value)%entrySize != headerSize || binary.LittleEndian.Uint32(value) != aclVersion {
		return nil, errors.New("its ACL attribute is damaged")
	}
	entries := make([]aclEntry, len(value)/entrySize)
	_, err := binary.Decode(value[headerSize:], binary.LittleEndian, entries)
	return entries, err
}

func formatBinary(entries []aclEntry) []byte {
	value := binary.LittleEndian.AppendUint32(nil, aclVersion)
	value, _ = binary.Append(value, binary.LittleEndian, entries) // cannot fail: aclEntry has a fixed size
	return value
}

// parseText parses entries of the form TAG:NAME:PERM[:ID], separated by newlines (GNU tar) or commas (bsdtar, star).
func parseText(text string, accounts *Accounts) ([]aclEntry, error) {
	var entries []aclEntry
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		for field := range strings.SplitSeq(line, ",") {
			if field = strings.TrimSpace(field); field == "" {
				continue
			}
			e, err := parseEntry(field, accounts)
			if err != nil {
				return nil, err
			}
			entries = append(entries, e)
		}
	}
	return entries, nil
}

func parseEntry(text string, accounts *Accounts) (aclEntry, error) {
	e := aclEntry{ID: noID}
	invalid := fmt.Errorf("its ACL has the invalid entry %.100q", text)
	fields := strings.Split(text, ":")
	if len(fields) == 2 { // "other:r--"
		fields = []string{fields[0], "", fields[1]}
	}
	if len(fields) < 3 || len(fields) > 4 {
		return e, invalid
	}
	for _, c := range fields[2] {
		if i := strings.IndexRune(permChars, c); i >= 0 {
			e.Perm |= 4 >> i
		} else if c != '-' {
			return e, invalid
		}
	}
	name := fields[1]
	for tag, word := range tagNames {
		sameWord := fields[0] == word || fields[0] == word[:1]
		if sameWord && (aclEntry{Tag: tag}).named() == (name != "") {
			e.Tag = tag
		}
	}
	if e.Tag == 0 {
		return e, invalid
	}
	if !e.named() {
		return e, nil
	}
	if len(fields) == 4 { // owners are taken by number too
		name = fields[3]
	}
	if id, err := strconv.ParseUint(name, 10, 32); err == nil {
		e.ID = uint32(id)
		return e, nil
	}
	// libacl writes special characters as octal escapes.
	if plain, err := strconv.Unquote(`"` + name + `"`); err == nil {
		name = plain
	}
	var err error
	e.ID, err = accounts.lookup(e.Tag, name)
	return e, err
}

func formatText(entries []aclEntry) string {
	var text strings.Builder
	for _, e := range entries {
		id := ""
		perm := []byte("---")
		if e.named() {
			id = strconv.FormatUint(uint64(e.ID), 10)
		}
		for i := range perm {
			if e.Perm&(4>>i) != 0 {
				perm[i] = permChars[i]
			}
		}
		fmt.Fprintf(&text, "%s:%s:%s\n", tagNames[e.Tag], id, perm)
	}
	return text.String()
}

// normalize sorts the entries as the kernel requires. Like setfacl, it adds a mask if named entries need one.
func normalize(entries []aclEntry) []aclEntry {
	hasMask := slices.ContainsFunc(entries, func(e aclEntry) bool { return e.Tag == tagMask })
	if !hasMask && slices.ContainsFunc(entries, aclEntry.named) {
		mask := aclEntry{Tag: tagMask, ID: noID}
		for _, e := range entries {
			if e.named() || e.Tag == tagOwningGroup {
				mask.Perm |= e.Perm
			}
		}
		entries = append(entries, mask)
	}
	slices.SortStableFunc(entries,
		func(a, b aclEntry) int { return cmp.Or(cmp.Compare(a.Tag, b.Tag), cmp.Compare(a.ID, b.ID)) })
	return entries
}

// Accounts resolves user and group names with the /etc/passwd and /etc/group of a root file system. It reads each file
// when it is first needed. It is not safe for concurrent use.
type Accounts struct {
	// ReadFile returns the content of "etc/passwd" or "etc/group". If it is nil, no name is known.
	ReadFile func(name string) ([]byte, error)

	ids map[string]map[string]uint32 // by file and name
}

func (a *Accounts) lookup(tag uint16, name string) (uint32, error) {
	file := "etc/passwd"
	if tag == tagGroup {
		file = "etc/group"
	}
	var cause string
	if a.ids[file] == nil && a.ReadFile != nil {
		if content, err := a.ReadFile(file); err != nil {
			cause = fmt.Sprintf(" (%v)", err)
		} else {
			a.parse(file, string(content))
		}
	}
	id, ok := a.ids[file][name]
	if !ok {
		return 0, fmt.Errorf("its ACL names the %s %.100q, which is not in /%s of the root file system%s; "+
			"pack the archive with tar --xattrs, which stores ACLs by number", tagNames[tag], name, file, cause)
	}
	return id, nil
}

func (a *Accounts) parse(file, content string) {
	ids := map[string]uint32{}
	for line := range strings.Lines(content) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 4)
		if _, seen := ids[fields[0]]; seen || len(fields) < 3 { // the first line wins, as in getpwnam
			continue
		}
		if id, err := strconv.ParseUint(fields[2], 10, 32); err == nil {
			ids[fields[0]] = uint32(id)
		}
	}
	if a.ids == nil {
		a.ids = map[string]map[string]uint32{}
	}
	a.ids[file] = ids
}
