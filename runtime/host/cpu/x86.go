package cpu

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// x86 gives access to an x86-64 CPU.
type x86 struct {
	cpuid  func(leaf, subleaf uint32) (eax, ebx, ecx, edx uint32)
	xgetbv func() uint64 // returns XCR0; it may be called only if the kernel has enabled XSAVE
}

// The registers in a result of CPUID.
const (
	eax = iota
	ebx
	ecx
	edx
)

// The register states of XCR0. An instruction whose state is disabled does not run, although CPUID shows it, so
// programs check both.
const (
	stateAVX    = 0x6
	stateMPX    = 0x18
	stateAVX512 = 0xe6
	stateAMX    = 0x60000
	stateAPX    = 0x80000
)

// featureSet names bits of one register in a result of CPUID.
type featureSet struct {
	leaf, subleaf uint32
	register      int
	state         uint64 // the bits of XCR0 that the features need
	names         map[int]string
}

// x86Features returns the features that unprivileged programs can use.
func x86Features() []featureSet {
	type bits = map[int]string
	return []featureSet{
		{1, 0, ecx, 0, bits{
			0: "sse3", 1: "pclmulqdq", 9: "ssse3", 13: "cx16", 19: "sse4_1", 20: "sse4_2", 22: "movbe", 23: "popcnt",
			25: "aes", 27: "xsave", 30: "rdrand",
		}},
		{1, 0, ecx, stateAVX, bits{12: "fma", 28: "avx", 29: "f16c"}},
		{7, 0, ebx, 0, bits{
			3: "bmi1", 4: "hle", 8: "bmi2", 11: "rtm", 18: "rdseed", 19: "adx", 23: "clflushopt", 24: "clwb",
			29: "sha_ni",
		}},
		{7, 0, ebx, stateAVX, bits{5: "avx2"}},
		{7, 0, ebx, stateMPX, bits{14: "mpx"}},
		{7, 0, ebx, stateAVX512, bits{
			16: "avx512f", 17: "avx512dq", 21: "avx512ifma", 26: "avx512pf", 27: "avx512er", 28: "avx512cd",
			30: "avx512bw", 31: "avx512vl",
		}},
		{7, 0, ecx, 0, bits{
			0: "prefetchwt1", 4: "pku", 5: "waitpkg", 7: "shstk", 8: "gfni", 22: "rdpid", 27: "movdiri",
			28: "movdir64b",
		}},
		{7, 0, ecx, stateAVX, bits{9: "vaes", 10: "vpclmulqdq"}},
		{7, 0, ecx, stateAVX512, bits{
			1: "avx512vbmi", 6: "avx512_vbmi2", 11: "avx512_vnni", 12: "avx512_bitalg", 14: "avx512_vpopcntdq",
		}},
		{7, 0, edx, 0, bits{14: "serialize", 16: "tsxldtrk"}},
		{7, 0, edx, stateAVX512, bits{
			2: "avx512_4vnniw", 3: "avx512_4fmaps", 8: "avx512_vp2intersect", 23: "avx512_fp16",
		}},
		{7, 0, edx, stateAMX, bits{22: "amx_bf16", 24: "amx_tile", 25: "amx_int8"}},
		{7, 1, eax, 0, bits{3: "rao_int", 7: "cmpccxadd", 31: "movrs"}},
		{7, 1, eax, stateAVX, bits{0: "sha512", 1: "sm3", 2: "sm4", 4: "avx_vnni", 23: "avx_ifma"}},
		{7, 1, eax, stateAVX512, bits{5: "avx512_bf16"}},
		{7, 1, eax, stateAMX, bits{21: "amx_fp16"}},
		{7, 1, edx, stateAVX, bits{4: "avx_vnni_int8", 5: "avx_ne_convert", 10: "avx_vnni_int16"}},
		{7, 1, edx, stateAVX512, bits{19: "avx10"}},
		{7, 1, edx, stateAMX, bits{8: "amx_complex"}},
		{7, 1, edx, stateAPX, bits{21: "apx_f"}},
		{0xd, 1, eax, 1, bits{0: "xsaveopt", 1: "xsavec", 2: "xgetbv1"}},
		{0x1e, 1, eax, stateAMX, bits{4: "amx_fp8", 6: "amx_tf32", 7: "amx_avx512", 8: "amx_movrs"}},
		{0x80000001, 0, ecx, 0, bits{
			0: "lahf_lm", 5: "abm", 6: "sse4a", 7: "misalignsse", 8: "3dnowprefetch", 21: "tbm", 29: "mwaitx",
		}},
		{0x80000001, 0, ecx, stateAVX, bits{11: "xop", 16: "fma4"}},
		{0x80000001, 0, edx, 0, bits{22: "mmxext", 27: "rdtscp", 30: "3dnowext", 31: "3dnow"}},
		{0x80000008, 0, ebx, 0, bits{0: "clzero", 4: "rdpru", 8: "mcommit"}},
	}
}

// class returns the class of the CPU.
func (p x86) class(aux auxv) (c runtime.CPUClass) {
	const osxsave = 1 << 27
	if p.read(1, 0)[ecx]&osxsave != 0 {
		c.XSaveMask = p.xgetbv()
		c.XSaveSize = p.read(0xd, 0)[ebx]
	}
	for _, set := range x86Features() {
		value := p.read(set.leaf, set.subleaf)[set.register]
		for bit, name := range set.names {
			if value>>bit&1 != 0 && c.XSaveMask&set.state == set.state {
				c.Features = append(c.Features, name)
			}
		}
	}
	if slices.Contains(c.Features, "avx10") {
		c.Features = append(c.Features, fmt.Sprintf("avx10.%d", p.read(0x24, 0)[ebx]&0xff))
	}
	for bit, name := range []string{"ring3mwait", "fsgsbase"} { // only the kernel knows whether it has enabled these
		if aux[atHWCap2]>>bit&1 != 0 {
			c.Features = append(c.Features, name)
		}
	}
	slices.Sort(c.Features)
	c.Kind = fmt.Sprintf("%s-x86-64-v%d", p.vendor(), level(c.Features))
	return c
}

// read returns zeros for a leaf that the CPU lacks, for which some CPUs return the values of another leaf.
func (p x86) read(leaf, subleaf uint32) (r [4]uint32) {
	if highest, _, _, _ := p.cpuid(leaf&0x80000000, 0); leaf <= highest {
		r[eax], r[ebx], r[ecx], r[edx] = p.cpuid(leaf, subleaf)
	}
	return r
}

// vendor is part of the class because vendors differ in the layout of the XSAVE area and in 32-bit system calls.
func (p x86) vendor() string {
	r := p.read(0, 0)
	id, _ := binary.Append(nil, binary.LittleEndian, []uint32{r[ebx], r[edx], r[ecx]}) // the type is valid
	name := strings.ToLower(strings.Trim(string(id), " \x00"))
	return cmp.Or(map[string]string{"genuineintel": "intel", "authenticamd": "amd"}[name], name)
}

// level returns the microarchitecture level of the x86-64 psABI, from 1 to 4.
func level(features []string) int {
	for i, needs := range []string{
		"cx16 lahf_lm popcnt sse3 sse4_1 sse4_2 ssse3",
		"abm avx avx2 bmi1 bmi2 f16c fma movbe xsave",
		"avx512bw avx512cd avx512dq avx512f avx512vl",
	} {
		if slices.ContainsFunc(strings.Fields(needs), func(f string) bool { return !slices.Contains(features, f) }) {
			return i + 1
		}
	}
	return 4
}
