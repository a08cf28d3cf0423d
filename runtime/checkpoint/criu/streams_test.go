package criu

import (
	"os"
	"path/filepath"
	"testing"
)

func TestSplitStreams(t *testing.T) {
	record := func(head string) []byte { return append([]byte(head), make([]byte, streamRecord-len(head))...) }
	split := func(records []byte) (string, error) {
		images := t.TempDir()
		if err := os.WriteFile(streamsImage.Path(images), records, 0o600); err != nil {
			t.Fatal(err)
		}
		return images, splitStreams(images)
	}
	images, err := split(append(record("\x01\x00\x00\x00\x01\x00\x00\x00x"),
		record("\xab\x01\x00\x00\x02\x00\x00\x00yz")...))
	got, _ := os.ReadFile(filepath.Join(images, "tcp-stream-1ab.img"))
	if want := "\x19\x43\x56\x54\x06\x55\x46\x51\x02\x00\x00\x00yz"; err != nil || string(got) != want {
		t.Errorf("the second image is %q: %v", got, err)
	}
	for _, bad := range [][]byte{record("")[1:], record("\x01\x00\x00\x00\x79\x00\x00\x00")} {
		if _, err := split(bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
	if err := splitStreams(t.TempDir()); err != nil {
		t.Error("without connections:", err)
	}
}
