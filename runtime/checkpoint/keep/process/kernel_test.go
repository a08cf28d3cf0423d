package process

import (
	"os/exec"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// featureUser evaluates its argument after the first line of input, and answers whether the kernel has accepted it.
const featureUser = `
import ctypes, socket, sys
c = ctypes.CDLL(None)
c.mmap.restype = ctypes.c_long
page = ctypes.c_long(c.mmap(None, 65536, 3, 0x22, -1, 0))
local, tcp = socket.socket(socket.AF_UNIX), socket.socket()
def option(s, level, name, value): return c.setsockopt(s.fileno(), level, name, ctypes.byref(ctypes.c_int(value)), 4)
option(local, 1, 42, 0)
input("r")
input("n" if eval(sys.argv[1]) == -1 else "y")
`

func TestKernelFeatures(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "python3")
	for name, use := range map[string]string{
		"PR_SET_MDWE":         "c.prctl(65, 1, None, None, None)",
		"mseal":               "c.syscall(462, page, 65536, None)",
		"MAP_DROPPABLE":       "c.mmap(None, 65536, 3, 0x28, -1, 0)",
		"MADV_GUARD_INSTALL":  "c.madvise(page, 65536, 102)",
		"SO_PASSPIDFD":        "option(local, 1, 76, 1)",
		"SO_PASSRIGHTS":       "option(local, 1, 83, 0)",
		"SO_PEEK_OFF":         "option(tcp, 1, 42, 0)",
		"IP_LOCAL_PORT_RANGE": "option(tcp, 0, 51, 2000 << 16 | 1500)",
		"TCP_RTO_MAX_MS":      "option(tcp, 6, 44, 5000)",
	} {
		t.Run(name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "python3", "-c", featureUser, use)
			in, _ := cmd.StdinPipe()
			out, _ := cmd.StdoutPipe()
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = cmd.Wait() })
			answer := make([]byte, 1)
			needed := func() bool {
				if _, err := out.Read(answer); err != nil {
					t.Fatal(err)
				}
				needs, err := KernelNeeds([]int{cmd.Process.Pid})
				if err != nil {
					t.Fatal(err)
				}
				return slices.Contains(needs, name)
			}
			mayBeUsedByLibc := name == "MAP_DROPPABLE" || name == "mseal"
			if needed() && !mayBeUsedByLibc {
				t.Error("it is needed before its use")
			}

			_, _ = in.Write([]byte("\n")) // the next read reports an exit
			isNeeded := needed()
			accepted := answer[0] == 'y'
			if lacks := slices.Contains(KernelLacks(), name); isNeeded != accepted || lacks == accepted {
				t.Errorf("the kernel accepts it: %t, but needed: %t, lacking: %t", accepted, isNeeded, lacks)
			}
		})
	}
}
