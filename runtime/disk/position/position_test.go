package position

import (
	"bytes"
	"errors"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Package storage tests the journals that the kernel writes.

func TestIncludesAcrossTheWrapOfTheNumbers(t *testing.T) {
	before, after := Position{Transaction: math.MaxUint32 - 1}, Position{Transaction: 3}
	if !after.Includes(before) || before.Includes(after) || !after.Includes(after) {
		t.Error("the order is wrong")
	}
}

func TestImageWithoutAFileSystem(t *testing.T) {
	_, err := Read(bytes.NewReader(make([]byte, BlockSize)), make([]byte, BlockSize), Position{})
	if !errors.Is(err, ErrFormat) {
		t.Errorf("got %v", err)
	}
}

func TestReadCountsOnlyCommittedTransactions(t *testing.T) {
	testenv.NeedPrograms(t, "mkfs.ext4", "debugfs")
	for _, checksums := range []string{"", "-c -v 3"} {
		image := filepath.Join(t.TempDir(), "image")
		read := func(hint Position) Position {
			f, err := os.Open(image)
			testenv.Must(t, err)
			defer f.Close()
			now, err := Read(f, make([]byte, BlockSize), hint)
			testenv.Must(t, err)
			return now
		}
		testenv.Must(t, exec.Command("mkfs.ext4", "-q", "-b", "4096", "-O", "^metadata_csum", image, "16M").Run())
		empty := read(Position{})

		write := exec.Command("debugfs", "-w", "-f", "-", image)
		write.Stdin = bytes.NewBufferString("journal_open " + checksums + "\n" +
			"journal_write -b 3000-3002 /dev/zero\njournal_write -b 3003 /dev/zero\n" +
			"journal_write -c -b 3004 /dev/zero\njournal_close\n")
		testenv.Must(t, write.Run())
		now := read(Position{})
		if now.Transaction != empty.Transaction+2 || read(empty) != now || read(now) != now {
			t.Errorf("with %q, it went from %+v to %+v", checksums, empty, now)
		}
	}
}
