package storage

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestRepairOnAFullHostLosesNothing(t *testing.T) {
	s := Images{Thin: true}
	original := filepath.Join(tempDir(t), "layer.img")
	dir := mounted(t, s, original, limit(32))
	// The deletion puts the superblock into the journal.
	command(t, "sh", "-ec", `cd "$0"; echo x >file; rm file; mkdir directory; echo kept >file; sync -f .`, dir)
	command(t, "sh", "-ec", `sync $(findmnt -no SOURCE "$0")`, dir) // the blocks reach their places too

	host := t.TempDir()
	must(t, unix.Mount("tmpfs", host, "tmpfs", 0, "size=16M"))
	t.Cleanup(func() { must(t, unix.Unmount(host, unix.MNT_DETACH)) })
	image := filepath.Join(host, "layer.img")
	command(t, "cp", "--sparse=always", original, image)
	// The block of the directory is then only in the journal, and the file system asks for a check.
	command(t, "sh", "-ec", `block=$(debugfs -R "bmap /directory 0" "$0")
		fallocate --punch-hole --offset $((block * 4096)) --length 4096 "$0"
		debugfs -w -R "ssv state 3" "$0"`, image)
	junk := filepath.Join(host, "junk")
	_ = os.WriteFile(junk, make([]byte, 16*mib), 0o600) // it fails when the host is full

	t.Setenv("E2FSPROGS_FAKE_TIME", strconv.FormatInt(time.Now().Unix()+60, 10)) // e2fsck writes only changed fields
	if err := local(image).repair(); err == nil {
		t.Fatal("the repair has needed no space")
	}
	must(t, os.Remove(junk))
	if got, err := os.ReadFile(filepath.Join(mounted(t, s, image, limit(32)), "file")); string(got) != "kept\n" {
		t.Errorf("the file has %q: %v", got, err)
	}
}

// That is what a crash leaves between the writes of e2fsck after a replay.
func TestWrongChecksumOfTheSuperblockIsRepaired(t *testing.T) {
	s := Images{Thin: true}
	image := filepath.Join(tempDir(t), "layer.img")
	must(t, s.Create(image, limit(32)))
	f, err := os.OpenFile(image, os.O_WRONLY, 0)
	must(t, err)
	defer f.Close()
	const timeOfLastWrite = superblockSize + 0x30
	_, err = f.WriteAt([]byte{1, 2, 3, 4}, timeOfLastWrite)
	must(t, err)

	mounted(t, s, image, limit(32))
}
