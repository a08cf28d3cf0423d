package journal

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"encoding/hex"
	"io"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/vzcluster/vzcluster/runtime"
)

// sample returns a file that systemd 257 has written for 'logger -t systemd forged; systemd-run -u jobN false'.
func sample(t *testing.T, format string) []byte {
	packed, err := os.ReadFile("testdata/" + format + ".journal.gz")
	if err != nil {
		t.Fatal(err)
	}
	r, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func rootWith(data []byte) fstest.MapFS {
	return fstest.MapFS{
		runtime.BootIDFile:                 {Data: hex.AppendEncode(nil, data[headerBoot:][:idSize])},
		"var/log/journal/m/system.journal": {Data: data},
	}
}

func TestRead(t *testing.T) {
	root := rootWith(sample(t, "compact"))
	first, cursor := Read(root, 0)
	if !strings.HasSuffix(string(first), "<28>systemd[1]: job1.service: Failed with result 'exit-code'.\n") {
		t.Errorf("the messages are %q", first)
	}

	next := &fstest.MapFile{Data: sample(t, "regular")}
	root["run/log/journal/m/system@1.journal"] = next
	root["var/log/journal/m/system@1.journal"] = next
	second, _ := Read(root, cursor)
	if strings.Count(string(second), "job0.service: Failed") != 1 || strings.Contains(string(second), "forged") {
		t.Errorf("the next messages are %q", second)
	}
	if all, _ := Read(root, 0); string(all) != string(first)+string(second) {
		t.Errorf("all messages are %q", all)
	}

	root[runtime.BootIDFile].Data = bytes.Repeat([]byte("a"), 2*idSize)
	if text, _ := Read(root, 0); len(text) > 0 {
		t.Errorf("another boot has %q", text)
	}
}

func TestReadEndsForDamagedFiles(t *testing.T) {
	data := sample(t, "compact")
	root := rootWith(data)
	used := len(bytes.TrimRight(data, "\x00"))
	for at := 0; at < used; at += 8 {
		if old := record(data).number(at); old != 0 {
			binary.LittleEndian.PutUint64(data[at:], ^uint64(0))
			Read(root, 0)
			binary.LittleEndian.PutUint64(data[at:], old)
		}
	}

	// The first field follows itself.
	table := record(data).number(headerFieldTable)
	field := uint64(bytes.Index(data, []byte("_PID=")) - dataPayload - 8)
	binary.LittleEndian.PutUint64(data[table:], field)
	binary.LittleEndian.PutUint64(data[field+fieldNext:], field)
	if text, _ := Read(root, 0); len(text) > 0 {
		t.Errorf("the messages are %q", text)
	}
}
