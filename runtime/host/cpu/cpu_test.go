package cpu

import (
	"os"
	"regexp"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

// fakeX86 holds the results of CPUID by leaf and subleaf, XCR0, and AT_HWCAP2.
type fakeX86 struct {
	leaves       map[[2]uint32]*[4]uint32
	xcr0, hwcap2 uint64
}

// haswell returns a CPU of level 3.
func haswell() *fakeX86 {
	return &fakeX86{xcr0: 7, hwcap2: 2, leaves: map[[2]uint32]*[4]uint32{
		{0, 0}: {0xd, 0x756e6547, 0x6c65746e, 0x49656e69}, {1, 0}: {0x306c3, 0, 0x7ffafbff, 0xbfebfbff},
		{7, 0}: {0, 0x27ab, 0, 0}, {0xd, 0}: {7, 832, 832, 0}, {0xd, 1}: {1},
		{0x80000000, 0}: {0x80000008}, {0x80000001, 0}: {0, 0, 0x21, 0x2c100800}, {0x80000008, 0}: {},
	}}
}

func (f *fakeX86) set(leaf uint32, register int, bits uint32) {
	f.leaves[[2]uint32{leaf, 0}][register] |= bits
}

func (f *fakeX86) class() runtime.CPUClass {
	cpuid := func(leaf, subleaf uint32) (a, b, c, d uint32) {
		if r := f.leaves[[2]uint32{leaf, subleaf}]; r != nil {
			return r[0], r[1], r[2], r[3]
		}
		return 0, 0, 0, 0
	}
	return x86{cpuid, func() uint64 { return f.xcr0 }}.class(auxv{atHWCap2: f.hwcap2})
}

func TestX86(t *testing.T) {
	base := haswell().class()
	if !strings.HasPrefix(base.Name(), "intel-x86-64-v3-") || base.XSaveSize != 832 {
		t.Fatalf("%s is %+v", base.Name(), base)
	}
	const avx512 = 1<<16 | 1<<17 | 1<<28 | 1<<30 | 1<<31
	for _, tt := range []struct {
		name   string
		change func(*fakeX86)
		want   string // part of the differences; "" for the same class
	}{
		{"mitigations", func(f *fakeX86) { f.set(7, edx, 0xfc000e00); f.set(0x80000008, ebx, 0x0700f000) }, ""},
		{"a hypervisor, and another model", func(f *fakeX86) { f.set(1, ecx, 1<<31); f.set(1, eax, 0x40000) }, ""},
		{"features of the kernel, and hints", func(f *fakeX86) { f.set(7, ebx, 1<<20); f.set(7, edx, 1<<4) }, ""},
		{"AVX-512 that the kernel has not enabled", func(f *fakeX86) { f.set(7, ebx, avx512) }, ""},
		{
			"AVX-512", func(f *fakeX86) { f.set(7, ebx, avx512); f.xcr0 = 0xe7 },
			"v4, not intel-x86-64-v3; it adds avx512bw",
		},
		{"another instruction", func(f *fakeX86) { f.set(7, ebx, 1<<19) }, "it adds adx"},
		{"another XSAVE size", func(f *fakeX86) { f.set(0xd, ebx, 2048) }, "2880 bytes"},
		{"no FSGSBASE in the kernel", func(f *fakeX86) { f.hwcap2 = 0 }, "it lacks fsgsbase"},
		{
			"no XSAVE in the kernel", func(f *fakeX86) { f.leaves[[2]uint32{1, 0}][ecx] &^= 1 << 27 },
			"0 bytes with mask 0x0",
		},
		{"a leaf above the highest", func(f *fakeX86) { f.leaves[[2]uint32{0, 0}][eax] = 6 }, "it lacks avx2, bmi1"},
	} {
		f := haswell()
		tt.change(f)
		if got := base.Differences(f.class()); !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestARM64(t *testing.T) {
	core, caps := hwcapCPU{arch: "arm64", midr: 0x411fd401, sve: 32}, uint64(1<<22|0xff)
	base := core.class(auxv{atPageSize: 4096, atHWCap: caps})
	if !strings.HasPrefix(base.Name(), "arm64-41-d40-") {
		t.Errorf("the name is %s", base.Name())
	}
	for want, other := range map[string]runtime.CPUClass{
		"":                     core.class(auxv{atPageSize: 4096, atHWCap: caps ^ (1<<2 | 1<<28)}),
		"it lacks sve":         core.class(auxv{atPageSize: 4096, atHWCap: 0xff}),
		"it adds pacg":         core.class(auxv{atPageSize: 4096, atHWCap: caps | 1<<31}),
		"it adds hwcap3.1":     core.class(auxv{atPageSize: 4096, atHWCap: caps, atHWCap3: 2}),
		"it adds pages_64k":    core.class(auxv{atPageSize: 65536, atHWCap: caps}),
		"it adds sve_128_bits": hwcapCPU{"arm64", core.midr, 16, 0}.class(auxv{atPageSize: 4096, atHWCap: caps}),
	} {
		if got := base.Differences(other); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// The kernel has its own table of the bits. Each flag that it shows under one of our names must be in the class.
func TestClassAgreesWithTheKernel(t *testing.T) {
	class, err := Class("tag")
	info, readErr := os.ReadFile("/proc/cpuinfo")
	if err != nil || readErr != nil || class.Tag != "tag" {
		t.Fatal(class, err, readErr)
	}
	known := append(arm64Names(atHWCap), arm64Names(atHWCap2)...)
	if goruntime.GOARCH == "amd64" {
		known = nil
		for _, set := range x86Features() {
			for _, name := range set.names {
				known = append(known, name)
			}
		}
	}
	for flag := range strings.FieldsSeq(string(regexp.MustCompile(`(?m)^(flags|Features).*`).Find(info))) {
		// Our pku is the kernel's ospke. On AMD, it shows 3dnowprefetch even if CPUID does not, as under QEMU.
		sameMeaning := slices.Contains(known, flag) && flag != "pku" && flag != "3dnowprefetch"
		if sameMeaning && !slices.Contains(class.Features, flag) {
			t.Errorf("%s is missing in %v", flag, class.Features)
		}
	}
}
