//go:build !amd64

package cpu

import (
	"os"
	goruntime "runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

func detect(aux auxv) runtime.CPUClass {
	p := hwcapCPU{arch: goruntime.GOARCH, sve: vectorLength(unix.PR_SVE_GET_VL), sme: vectorLength(unix.PR_SME_GET_VL)}
	if text, err := os.ReadFile("/sys/devices/system/cpu/cpu0/regs/identification/midr_el1"); err == nil {
		p.midr, _ = strconv.ParseUint(strings.TrimSpace(string(text)), 0, 64)
	}
	return p.class(aux)
}

// vectorLength returns a length in bytes, or 0 if the CPU has no such vectors.
func vectorLength(option int) int {
	n, err := unix.PrctlRetInt(option, 0, 0, 0, 0)
	if err != nil {
		return 0
	}
	return n & unix.PR_SVE_VL_LEN_MASK
}
