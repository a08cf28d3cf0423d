package proc

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// ClockTick is the unit of the times in a Stat. USER_HZ is 100 on all supported architectures.
const ClockTick = time.Second / 100

// Stat holds fields of /proc/PID/stat.
type Stat struct {
	Name        string // of the command
	State       string // as in ps: R, S, D, T, Z
	Parent      int
	Session     int
	HasTerminal bool   // it has a controlling terminal
	Exiting     bool   // it has begun to exit (PF_EXITING)
	CPUTicks    uint64 // in user mode and in the kernel
	Threads     int
	Started     uint64          // clock ticks since boot
	CPU         int             // on which it ran last
	ExitStatus  unix.WaitStatus // of a zombie; of a stopped process, the signal until its parent has collected it
}

// ReadStat reads the stat file of a process or thread. The result is zero after an error.
func ReadStat(pid int) (Stat, error) {
	text, err := ReadText(Path(pid, "stat"))
	if err != nil {
		return Stat{}, err
	}
	stat, ok := ParseStat(text)
	if !ok {
		return Stat{}, fmt.Errorf("failed to parse the state of process %d", pid)
	}
	return stat, nil
}

// ParseStat parses the text of a stat file. It returns zero and false if the text is incomplete.
func ParseStat(text string) (Stat, bool) {
	// The command name may itself contain spaces and parentheses.
	start := strings.IndexByte(text, '(')
	end := strings.LastIndexByte(text, ')')
	if start < 0 || end < start {
		return Stat{}, false
	}

	var fields [53]string // by their numbers in proc_pid_stat(5)
	rest := strings.TrimSpace(text[end+1:])
	for i := 3; i < len(fields); i++ {
		fields[i], rest, _ = strings.Cut(rest, " ")
		if fields[i] == "" {
			return Stat{}, false
		}
	}
	number := func(i int) uint64 {
		n, _ := strconv.ParseUint(fields[i], 10, 64)
		return n
	}

	const pfExiting = 4
	return Stat{
		Name:        text[start+1 : end],
		State:       fields[3],
		Parent:      int(number(4)),
		Session:     int(number(6)),
		HasTerminal: fields[7] != "0",
		Exiting:     number(9)&pfExiting != 0,
		CPUTicks:    number(14) + number(15),
		Threads:     int(number(20)),
		Started:     number(22),
		CPU:         int(number(39)),
		ExitStatus:  unix.WaitStatus(number(52)),
	}, true
}
