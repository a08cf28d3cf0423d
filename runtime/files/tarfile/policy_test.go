package tarfile

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
)

func TestPolicyForAttributes(t *testing.T) {
	all, layer := []Destination{Files, Volume, Layer}, []Destination{Layer}
	revision2 := "\x01\x00\x00\x02" + strings.Repeat("\x00", 16)
	revision3 := "\x01\x00\x00\x03" + strings.Repeat("\x00", 16)
	for _, tc := range []struct {
		kind        byte
		name, value string
		keptIn      []Destination
	}{
		{tar.TypeReg, "user.text", "x", all},
		{tar.TypeDir, "user.overlay.opaque", "y", all},
		{tar.TypeFifo, "user.text", "x", nil},
		{tar.TypeDir, "system.posix_acl_default", "x", all},
		{tar.TypeReg, CapabilityXattr, revision2, all},
		{tar.TypeReg, CapabilityXattr, revision3 + "\xff\xff\x00\x00", all},
		{tar.TypeReg, CapabilityXattr, revision3 + "\x00\x00\x01\x00", nil},
		{tar.TypeReg, CapabilityXattr, "x", nil},
		{tar.TypeReg, "security.selinux", "x", nil},
		{tar.TypeDir, "trusted.note", "x", nil},
		{tar.TypeDir, OverlayPrefix + "origin", "x", nil},
		{tar.TypeReg, OverlayPrefix + "metacopy", "", nil},
		{tar.TypeDir, OpaqueXattr, "y", layer},
		{tar.TypeDir, OpaqueXattr, "x", nil},
		{tar.TypeReg, OpaqueXattr, "y", nil},
		{tar.TypeDir, RedirectXattr, "old", layer},
		{tar.TypeDir, RedirectXattr, "/usr/old", layer},
		{tar.TypeReg, RedirectXattr, "old", nil},
		{tar.TypeDir, RedirectXattr, "usr/old", nil},
		{tar.TypeDir, RedirectXattr, "/usr/../old", nil},
		{tar.TypeDir, RedirectXattr, "/usr//old", nil},
		{tar.TypeDir, RedirectXattr, "..", nil},
		{tar.TypeDir, RedirectXattr, "/", nil},
		{tar.TypeDir, RedirectXattr, "a\x00b", nil},
		{tar.TypeDir, RedirectXattr, strings.Repeat("n", 256), nil},
	} {
		for _, to := range all {
			var p Policy
			h := &tar.Header{
				Name: "f", Typeflag: tc.kind, PAXRecords: map[string]string{XattrRecord + tc.name: tc.value},
			}
			admitted, want := p.Admit(to, "/f", h), slices.Contains(tc.keptIn, to)
			notes := strings.Join(p.Notes(), "")
			if reported := strings.Contains(notes, tc.name) && strings.Contains(notes, `"/f"`); !admitted ||
				(len(h.PAXRecords) == 1) != want || reported == want {
				t.Errorf("%s=%.20q of type %c in destination %d: kept %q, noted %q", tc.name, tc.value, tc.kind, to,
					h.PAXRecords, notes)
			}
		}
	}
}

func TestPolicyForDevices(t *testing.T) {
	for to, want := range map[Destination]string{
		Files: `"/gone", "/dev/loop0", "/null" and 1 more`, Volume: `"/dev/loop0", "/null", "/link"`,
		Layer: `"/dev/loop0", "/null", "/link"`,
	} {
		var p Policy
		for _, h := range []*tar.Header{
			{Name: "gone", Typeflag: tar.TypeChar},
			{Name: "dev/null", Typeflag: tar.TypeChar, Devmajor: 1, Devminor: 3},
			{Name: "dev/loop0", Typeflag: tar.TypeBlock, Devmajor: 7},
			{Name: "null", Typeflag: tar.TypeChar, Devmajor: 1, Devminor: 3},
			{Name: "link", Typeflag: tar.TypeLink, Linkname: "./null"},
		} {
			if got := p.Admit(to, "/"+h.Name, h); got != (h.Name == "gone" && to != Files) {
				t.Errorf("destination %d: %s is admitted: %v", to, h.Name, got)
			}
		}
		if got := p.Notes(); !slices.Equal(got, []string{lostDevice + ": " + want}) {
			t.Errorf("destination %d: the notes are %q", to, got)
		}
	}
}

// The notes become part of the replicated state.
func TestNotesAreBounded(t *testing.T) {
	var p Policy
	long := strings.Repeat("x", 3000)
	for i := range 1000 {
		p.Xattr(Files, long, tar.TypeReg, fmt.Sprint("trusted.", i, long), "")
	}
	p.Device(Files, "/disk", tar.TypeBlock, 7, 0)
	if notes := strings.Join(p.Notes(), "\n"); len(notes) > 8<<10 || !strings.Contains(notes, "/disk") ||
		!strings.Contains(notes, "989 more") {
		t.Errorf("the notes have %d bytes: %.9000s", len(notes), notes)
	}
}

func TestTooManyAttributesForAHeader(t *testing.T) {
	many := Xattrs{}
	for i := range 20 {
		many[fmt.Sprint("user.", i)] = strings.Repeat("x", MaxXattr)
	}
	h := &tar.Header{Name: "photo.jpg", Typeflag: tar.TypeReg}
	many.AddTo(h)
	written := NewWriter(io.Discard).WriteHeader(h)
	var records []byte
	for key, value := range h.PAXRecords {
		records = appendRecord(records, key, value)
	}
	var plain bytes.Buffer
	must(t, tar.NewWriter(&plain).WriteHeader(&tar.Header{Name: h.Name, Typeflag: tar.TypeReg}))
	pax := block(plain.Bytes())
	pax[typeAt] = tar.TypeXHeader
	_, read := NewReader(bytes.NewReader(append(pax.appendWithBody(nil, records), plain.Bytes()...))).Next()
	for _, err := range []error{written, read} {
		if !errors.Is(err, ErrXattr) || !strings.Contains(err.Error(), h.Name) {
			t.Errorf("a header of more than 1 MiB: %v", err)
		}
	}
}
