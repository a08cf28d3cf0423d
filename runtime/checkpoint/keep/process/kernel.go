package process

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// memoryFeature is state of an address space that a restore sets up again, and that Linux 6.1 does not have.
type memoryFeature struct {
	name      string
	available func() bool
	usedBy    func(info *taskinfo.Reader, pid int) (bool, error)
}

var memoryFeatures = []memoryFeature{
	{"PR_SET_MDWE", hasMDWE, usesMDWE},             // Linux 6.3; systemd's MemoryDenyWriteExecute
	{"mseal", hasMseal, usesMseal},                 // 6.10
	{"MAP_DROPPABLE", hasDroppable, usesDroppable}, // 6.11; getrandom of glibc 2.41 and Go 1.24
	{"MADV_GUARD_INSTALL", hasGuards, usesGuards},  // 6.13; thread stacks of glibc 2.42
}

// newOptions are the socket options that Linux 6.1 does not have in an address family.
var newOptions = map[string]int{
	"SO_PASSPIDFD": unix.AF_UNIX, "SO_PASSRIGHTS": unix.AF_UNIX,
	"SO_INQ": unix.AF_UNIX, "SO_RIGHTS_NOTRUNC": unix.AF_UNIX,
	"IP_LOCAL_PORT_RANGE": unix.AF_INET, "SO_RCVPRIORITY": unix.AF_INET, tcpPeekOffset: unix.AF_INET,
	"TCP_DELACK_MAX_US": unix.AF_INET, "TCP_RTO_MAX_MS": unix.AF_INET, "TCP_RTO_MIN_US": unix.AF_INET,
}

// tcpPeekOffset is new only for TCP.
const tcpPeekOffset = "SO_PEEK_OFF"

// KernelLacks returns the sorted features that KernelNeeds can name and this kernel does not have.
var KernelLacks = sync.OnceValue(func() (names []string) {
	for _, f := range memoryFeatures {
		if !f.available() {
			names = append(names, f.name)
		}
	}
	for _, o := range options {
		if family, isNew := newOptions[o.name]; isNew && !hasOption(family, o) {
			names = append(names, o.name)
		}
	}
	slices.Sort(names)
	return names
})

// KernelNeeds returns the sorted features of newer kernels without which the processes cannot be restored. It does not
// disturb them, and they may be frozen.
func KernelNeeds(pids []int) ([]string, error) {
	info, err := taskinfo.Open()
	if err != nil {
		return nil, nil // Check reports that as an obstacle
	}
	in, err := takeInventory(Container{PIDs: pids}, budget.New())
	if err != nil {
		return nil, err
	}
	defer in.close()

	needs := in.newOptionsInUse()
	for _, f := range memoryFeatures {
		if slices.Contains(KernelLacks(), f.name) {
			continue
		}
		for _, t := range in.tasks {
			used, err := f.usedBy(info, t.pid)
			if err != nil && !proc.HasExited(t.pid) {
				return nil, fmt.Errorf("failed to find out whether process %d uses %s: %w", t.inner, f.name, err)
			}
			if used {
				needs[f.name] = true
				break
			}
		}
	}
	return slices.Sorted(maps.Keys(needs)), nil
}

// newOptionsInUse skips the sockets that it cannot read. They have been closed, or they block every checkpoint.
func (in *inventory) newOptionsInUse() map[string]bool {
	used := map[string]bool{}
	reader := optionReader{pidfd: in.init().pidfd, onlyNew: true}
	for link, holders := range in.holders {
		if !strings.HasPrefix(link, "socket:") {
			continue
		}
		_ = holders[0].with(func(fd int) error {
			k, err := kindOf(fd)
			if err != nil {
				return err
			}
			changed, err := reader.read(&socket{fd: fd, kind: k})
			for name := range changed {
				if name != tcpPeekOffset || k.isTCP() {
					used[name] = true
				}
			}
			return err
		})
	}
	return used
}

func hasOption(family int, o option) bool {
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	_, err = (&socket{fd: fd}).get(o, make([]byte, maxOptionSize))
	return err == nil
}

func hasMDWE() bool { return unix.Prctl(unix.PR_GET_MDWE, 0, 0, 0, 0) == nil }

func usesMDWE(info *taskinfo.Reader, pid int) (bool, error) {
	threads, err := info.Threads(pid)
	isMDWE := func(setting string) bool { return strings.HasPrefix(setting, taskinfo.MDWE) }
	return len(threads) > 0 && slices.ContainsFunc(threads[0].Settings, isMDWE), err
}

func hasMseal() bool {
	_, _, errno := unix.Syscall(unix.SYS_MSEAL, 0, 0, 0)
	return errno == 0
}

func usesMseal(info *taskinfo.Reader, pid int) (bool, error) {
	mappings, err := info.Mappings(pid)
	return slices.ContainsFunc(mappings, func(m taskinfo.Mapping) bool { return m.Sealed }), err
}

func hasDroppable() bool {
	page, err := unix.Mmap(-1, 0, os.Getpagesize(), unix.PROT_NONE, unix.MAP_DROPPABLE|unix.MAP_ANONYMOUS)
	return err == nil && unix.Munmap(page) == nil
}

func usesDroppable(info *taskinfo.Reader, pid int) (bool, error) {
	mappings, err := info.Mappings(pid)
	return slices.ContainsFunc(mappings, func(m taskinfo.Mapping) bool { return m.Droppable }), err
}

const madvGuardInstall = 102

func hasGuards() bool {
	_, _, errno := unix.Syscall(unix.SYS_MADVISE, 0, 0, madvGuardInstall)
	return errno == 0
}

// usesGuards asks PAGEMAP_SCAN for the first guard page. CRIU saves none on a kernel that refuses the question.
func usesGuards(_ *taskinfo.Reader, pid int) (bool, error) {
	const pageIsGuard, userEnd = 1 << 8, 1<<47 - 1<<16
	pagemap, err := os.Open(proc.Path(pid, "pagemap"))
	if err != nil {
		return false, nil // it has no memory any more
	}
	defer pagemap.Close()
	end := userEnd / uint64(os.Getpagesize())
	first, err := proc.FindPage(pagemap, 0, end, pageIsGuard)
	return err == nil && first < end, nil
}
