package taskinfo

import "golang.org/x/sys/unix"

// See arch_prctl(2).
const (
	archSetCPUID         = 0x1012
	archRequestRegisters = 0x1023 // ARCH_REQ_XCOMP_PERM
	tileData             = 18     // XFEATURE_XTILEDATA
)

var cpuSettings = []Setting{
	{Name: "a trap for RDTSC (PR_SET_TSC)", Call: prctl(unix.PR_SET_TSC, unix.PR_TSC_SIGSEGV), word: wordThreadFlags},
	{
		Name: "a trap for CPUID (ARCH_SET_CPUID)", word: wordThreadFlags,
		Call: []uintptr{unix.SYS_ARCH_PRCTL, archSetCPUID, 0},
	},
	{
		Name: "Intel AMX (ARCH_REQ_XCOMP_PERM)", word: wordRegisterSets,
		Call: []uintptr{unix.SYS_ARCH_PRCTL, archRequestRegisters, tileData},
	},
}
