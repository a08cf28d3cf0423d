package taskinfo

import (
	"slices"

	"golang.org/x/sys/unix"
)

// Setting is a choice that a thread makes with a system call, for itself or for its process, and that CRIU drops.
type Setting struct {
	Name string
	// Call is the number of the system call, followed by its arguments. Without it, any bit in the word counts.
	Call      []uintptr
	OfProcess bool
	Kept      bool // a restore can repeat Call, and CRIU's code works afterwards

	word    int  // has its flag
	refines bool // it also sets the flag of the setting before it
}

// MDWE is the name of the setting memory-deny-write-execute. The name of its variant begins with it.
const MDWE = "PR_SET_MDWE"

var settings = append([]Setting{
	{
		Name: MDWE, Call: prctl(unix.PR_SET_MDWE, unix.PR_MDWE_REFUSE_EXEC_GAIN),
		OfProcess: true, Kept: true, word: wordMemoryFlags,
	},
	{
		Name:      MDWE + " with PR_MDWE_NO_INHERIT",
		Call:      prctl(unix.PR_SET_MDWE, unix.PR_MDWE_REFUSE_EXEC_GAIN|unix.PR_MDWE_NO_INHERIT),
		OfProcess: true, Kept: true, word: wordMemoryFlags, refines: true,
	},
	{
		Name: "MCL_FUTURE", Call: []uintptr{unix.SYS_MLOCKALL, unix.MCL_FUTURE},
		OfProcess: true, Kept: true, word: wordDefaultFlags,
	},
	{
		Name: "MCL_ONFAULT", Call: []uintptr{unix.SYS_MLOCKALL, unix.MCL_FUTURE | unix.MCL_ONFAULT},
		OfProcess: true, Kept: true, word: wordDefaultFlags, refines: true,
	},
	{
		Name: "PR_MCE_KILL_LATE", Call: prctl(unix.PR_MCE_KILL, unix.PR_MCE_KILL_SET, unix.PR_MCE_KILL_LATE),
		Kept: true, word: wordTaskFlags,
	},
	{
		Name: "PR_MCE_KILL_EARLY", Call: prctl(unix.PR_MCE_KILL, unix.PR_MCE_KILL_SET, unix.PR_MCE_KILL_EARLY),
		Kept: true, word: wordTaskFlags, refines: true,
	},
	{
		Name: "system call dispatch (PR_SET_SYSCALL_USER_DISPATCH)", word: wordSyscallWork,
		Call: prctl(unix.PR_SET_SYSCALL_USER_DISPATCH, unix.PR_SYS_DISPATCH_ON),
	},
	{Name: "core scheduling (PR_SCHED_CORE)", word: wordCoreCookie},
	{Name: "a local descriptor table (modify_ldt)", word: wordLDT},
	{Name: "tagged addresses (ARCH_ENABLE_TAGGED_ADDR)", word: wordAddressTags},
}, cpuSettings...)

func prctl(args ...uintptr) []uintptr { return append([]uintptr{unix.SYS_PRCTL}, args...) }

// SettingNamed returns the zero value for an unknown name.
func SettingNamed(name string) Setting {
	if i := slices.IndexFunc(settings, func(s Setting) bool { return s.Name == name }); i >= 0 {
		return settings[i]
	}
	return Setting{}
}

func (r *Reader) settingsIn(words *[wordCount]uint64) (names []string) {
	for i, s := range settings {
		if words[s.word]&r.bits.settings[i] == 0 {
			continue
		}
		if s.refines {
			names = slices.DeleteFunc(names, func(name string) bool { return name == settings[i-1].Name })
		}
		names = append(names, s.Name)
	}
	return names
}
