package imagefile

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

func TestOnlyWholeImagesOfTheRightKindAreDecoded(t *testing.T) {
	image := Files.Encode(Message("ab"), Message("c"))
	if want := "\x19\x43\x56\x54\x38\x31\x30\x56\x02\x00\x00\x00ab\x01\x00\x00\x00c"; string(image) != want {
		t.Fatalf("got %q, want %q", image, want)
	}
	for n := range len(image) + 1 {
		if _, ok := Files.Decode(image[:n]); ok != (n == 8 || n == 14 || n == len(image)) {
			t.Errorf("the first %d bytes are an image: %v", n, ok)
		}
	}
	if _, ok := Core.Decode(image); ok {
		t.Error("an image of another kind was decoded")
	}
	if _, ok := Files.DecodeOne(image); ok {
		t.Error("two entries were taken for one")
	}
	if got := Inventory.Encode(); len(got) != 4 {
		t.Errorf("the inventory begins with %q, want one magic number", got)
	}
}

func TestEditsKeepTheOtherFields(t *testing.T) {
	message := func(inner uint64) Message {
		return slices.Concat(VarintField(1, 5), BytesField(2, append(VarintField(1, inner), VarintField(2, 9)...)),
			BytesField(3, "x"))
	}
	before := message(7)
	got := before.Within(2, func(m Message) Message { return m.WithVarint(1, m.Varint(1)+300) })
	if !bytes.Equal(got, message(307)) || !bytes.Equal(before, message(7)) {
		t.Errorf("got %x from %x", got, before)
	}
	got = got.Without(2).WithBytes(3, "yz").WithVarint(4, 1)
	if got.Varint(1) != 5 || got.Bytes(2) != nil || string(got.Bytes(3)) != "yz" || got.Varint(4) != 1 {
		t.Errorf("got %x", got)
	}
	if !before.Valid() || before[:len(before)-1].Valid() {
		t.Error("a whole message is invalid, or a truncated one is valid")
	}
}

func TestEachStreamsEntriesUpToALimit(t *testing.T) {
	file := filepath.Join(t.TempDir(), FilesName)
	image := Files.Encode(Message("ab"), Message("cdef"))
	read := func(image []byte, limit int64) (text string, _ error) {
		if err := os.WriteFile(file, image, 0o600); err != nil {
			t.Fatal(err)
		}
		err := Files.Each(file, limit, func(entry Message) error {
			text += string(entry)
			return nil
		})
		return text, err
	}
	if text, err := read(image, 4); text != "abcdef" || err != nil {
		t.Errorf("got %q, %v", text, err)
	}
	if text, err := read(image, 3); text != "ab" || !errors.Is(err, budget.ErrExceeded) {
		t.Errorf("with a low limit: %q, %v", text, err)
	}
	for n := range image {
		if _, err := read(image[:n], 4); (err == nil) != (n == 8 || n == 14) {
			t.Errorf("%d bytes: %v", n, err)
		}
	}
}
