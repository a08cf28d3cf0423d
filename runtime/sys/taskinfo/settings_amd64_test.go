package taskinfo

import (
	"os"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Only a CPU with AMX can run the experiment for that word.
func TestRegisterSetsAreThoseThatTheKernelReports(t *testing.T) {
	const archGetRegisters = 0x1022 // ARCH_GET_XCOMP_PERM
	r := reader(t)
	var want uint64
	_, _, errno := unix.Syscall(unix.SYS_ARCH_PRCTL, archGetRegisters, uintptr(unsafe.Pointer(&want)), 0)
	if errno != 0 {
		t.Fatal(errno)
	}
	if got := r.wordOf(os.Getpid(), wordRegisterSets); got&want != want {
		t.Errorf("got %#x, want %#x", got, want)
	}
}
