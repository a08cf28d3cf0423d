package taskinfo

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestAIOIsBusyUntilTheEventIsThere(t *testing.T) {
	r := reader(t)
	var id uint64
	if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, 8, uintptr(unsafe.Pointer(&id)), 0); errno != 0 {
		t.Fatal(errno)
	}
	defer unix.Syscall(unix.SYS_IO_DESTROY, uintptr(id), 0, 0)
	context := func() AIOContext {
		all, err := r.AIO(os.Getpid())
		if err != nil || len(all) != 1 || all[0].ID != id {
			t.Fatalf("got %+v, %v", all, err)
		}
		return all[0]
	}
	submit := func(opcode, fd, events uint64) *[8]uint64 {
		block := &[8]uint64{0: 77, 2: opcode | fd<<32, 3: events}
		if _, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, uintptr(id), 1,
			uintptr(unsafe.Pointer(&block))); errno != 0 {
			t.Fatal(errno)
		}
		return block
	}
	const commandSync, commandPoll = 2, 5
	counter, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(counter)
	submit(commandPoll, uint64(counter), unix.POLLIN)
	if c := context(); c.Busy != 0 || len(c.Polls) != 1 || c.Polls[0].FD != counter || c.Polls[0].Data != 77 {
		t.Errorf("with a poll: %+v", c)
	}
	file, err := os.CreateTemp("/var/tmp", "aio")
	if err != nil {
		t.Fatal(err)
	}
	defer os.Remove(file.Name())
	defer file.Close()
	for done := uint32(1); done <= 5; done++ {
		if _, err := file.WriteAt(make([]byte, 1<<20), 0); err != nil {
			t.Fatal(err)
		}
		submit(commandSync, uint64(file.Fd()), 0)
		for context().Busy != 0 {
		}
		if c := context(); c.Tail != done || c.Busy != 0 {
			t.Fatalf("sync %d is not busy any more and has no event: %+v", done, c)
		}
	}
}

func TestWriteErrorIsSeenUntilItIsReported(t *testing.T) {
	r := reader(t)
	testenv.NeedPrograms(t, "mkfs.ext4")
	dir := t.TempDir()
	// The disk is larger than the memory that backs it.
	const setUp = `mount --make-rprivate / && mount -t tmpfs -o size=2m small "$1" && cd "$1" && mkdir disk lower root &&
		truncate -s 64M image && mkfs.ext4 -q -O ^has_journal -N 64 image && mount -o loop image disk &&
		mkdir disk/upper disk/work && mount -t overlay -o lowerdir=lower,upperdir=disk/upper,workdir=disk/work o root`
	err := osthread.Run(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
			return err
		}
		if out, err := exec.Command("sh", "-ec", setUp, "sh", dir).CombinedOutput(); err != nil {
			t.Logf("%s", out)
			return err
		}
		var files []*os.File
		for _, name := range []string{"root/file", "disk/upper/file"} {
			f, err := os.Create(filepath.Join(dir, name))
			if err != nil {
				return err
			}
			defer f.Close()
			files = append(files, f)
		}
		expect := func(when string, want ...bool) {
			var got []bool
			for _, f := range files {
				got = append(got, slices.Contains(r.WriteErrors(os.Getpid()), int(f.Fd())))
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s: got %v, want %v", when, got, want)
			}
		}
		if _, err := files[0].Write(make([]byte, 8<<20)); err != nil {
			return err
		}
		expect("before the write-back", false, false)
		_ = unix.Syncfs(int(files[1].Fd())) // fails, but not for the files
		expect("after the write-back", true, true)
		if files[0].Sync() == nil {
			t.Error("fsync reports no error")
		}
		expect("after one fsync", false, true)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
