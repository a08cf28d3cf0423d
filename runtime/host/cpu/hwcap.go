package cpu

import (
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// hwcapCPU is a CPU whose features the kernel lists in the auxiliary vector. That holds for all but x86.
type hwcapCPU struct {
	arch     string // as in GOARCH
	midr     uint64 // arm64: the main ID register; 0 if unknown
	sve, sme int    // arm64: the vector lengths of a new process, in bytes; 0 without the feature
}

// arm64Names returns the names of the bits of an entry of the auxiliary vector, lowest first. A dash marks what no
// program depends on: the event stream of the timer, and a mitigation.
func arm64Names(entry uintptr) []string {
	return strings.Fields(map[uintptr]string{
		atHWCap: `fp asimd - aes pmull sha1 sha2 crc32 atomics fphp asimdhp cpuid asimdrdm jscvt fcma lrcpc dcpop sha3 sm3
			sm4 asimddp sha512 sve asimdfhm dit uscat ilrcpc flagm - sb paca pacg`,
		atHWCap2: `dcpodp sve2 sveaes svepmull svebitperm svesha3 svesm4 flagm2 frint svei8mm svef32mm svef64mm svebf16 i8mm
			bf16 dgh rng bti mte ecv afp rpres mte3 sme`,
	}[entry])
}

// class returns the class of the CPU. A bit without a name counts, because it is not known to be harmless.
func (p hwcapCPU) class(aux auxv) runtime.CPUClass {
	c := runtime.CPUClass{Kind: p.arch, Features: []string{fmt.Sprintf("pages_%dk", aux[atPageSize]>>10)}}
	for i, entry := range []uintptr{atHWCap, atHWCap2, atHWCap3, atHWCap4} {
		names := arm64Names(entry)
		for bit := range 64 {
			name := fmt.Sprintf("hwcap%d.%d", i+1, bit)
			if p.arch == "arm64" && bit < len(names) {
				name = names[bit]
			}
			if aux[entry]>>bit&1 != 0 && name != "-" {
				c.Features = append(c.Features, name)
			}
		}
	}
	for name, bytes := range map[string]int{"sve": p.sve, "sme": p.sme} {
		if bytes > 0 {
			c.Features = append(c.Features, fmt.Sprintf("%s_%d_bits", name, bytes*8))
		}
	}
	if p.midr != 0 { // the core type determines the cache line sizes, which programs read once
		c.Kind += fmt.Sprintf("-%02x-%03x", p.midr>>24&0xff, p.midr>>4&0xfff)
	}
	slices.Sort(c.Features)
	return c
}
