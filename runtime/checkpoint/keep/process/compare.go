package process

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// describe returns the lines of a thread's status file that a restore must not change, in a form that is the same on
// every host.
func (c Container) describe(status proc.Fields) proc.Fields {
	const knownCapabilities = 1<<41 - 1 // those of Linux 6.1
	var text strings.Builder
	for _, key := range []string{"Umask", "NoNewPrivs", "Seccomp", "SigIgn", "SigCgt"} {
		fmt.Fprintf(&text, "%s: %s\n", key, status.Word(key))
	}
	for _, key := range []string{"CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb"} {
		set, _ := strconv.ParseUint(status.Word(key), 16, 64)
		fmt.Fprintf(&text, "%s: %x\n", key, set&knownCapabilities)
	}
	for _, key := range []string{"Uid", "Gid", "Groups"} {
		var ids []uint32
		for _, word := range status.Words(key) {
			host, _ := strconv.ParseUint(word, 10, 32)
			if id, ours := c.innerID(uint32(host)); ours {
				ids = append(ids, id)
			}
		}
		fmt.Fprintf(&text, "%s: %d\n", key, ids)
	}
	return proc.Fields(text.String())
}

// Compare fails if a restored thread has other credentials, restrictions or signal handlers than it had on the source.
// Call it when CRIU has finished with the processes, and before they run.
func (s Saved) Compare(c Container) error {
	hostIDs := map[int]int{}
	have := map[int]proc.Fields{}
	read := func(tid int) {
		status := proc.Status(tid) // a missing thread differs from every other
		hostIDs[status.OuterPID()] = tid
		have[status.OuterPID()] = c.describe(status)
	}
	for _, pid := range c.PIDs {
		read(pid)
	}
	for _, p := range s.state.Processes {
		// The container is down meanwhile, so the first thread stands for all if they were alike.
		threadsDiffer := len(p.Threads) > 1 && slices.ContainsFunc(p.Threads[1:], thread.hasOwnStatus)
		if threadsDiffer {
			tids, _ := proc.Threads(hostIDs[p.PID])
			for _, tid := range tids {
				read(tid)
			}
		}
		var want proc.Fields
		for _, th := range p.Threads {
			want = cmp.Or(th.Status, want)
			if th.TID != p.PID && !threadsDiffer {
				continue
			}
			if err := compareFields(want, have[th.TID]); err != nil {
				return fmt.Errorf("thread %d of process %d was not restored correctly: %w", th.TID, p.PID, err)
			}
		}
	}
	return nil
}

func (t thread) hasOwnStatus() bool { return t.Status != "" }

func compareFields(want, have proc.Fields) error {
	if want == have {
		return nil
	}
	for line := range strings.Lines(string(want)) {
		key, _, _ := strings.Cut(line, ":")
		if key == "SigIgn" && ignoresOnlyTrapMore(want.Word(key), have.Word(key)) {
			continue
		}
		if want.Text(key) != have.Text(key) {
			return fmt.Errorf("its %.20s was %.80q and is %.80q", key, want.Text(key), have.Text(key))
		}
	}
	return nil
}

// ignoresOnlyTrapMore reports whether one mask of ignored signals is another one with SIGTRAP added. The source reads
// the mask while CRIU dumps, and each trap of CRIU resets an ignored SIGTRAP for a moment.
func ignoresOnlyTrapMore(was, is string) bool {
	const trap = 1 << (unix.SIGTRAP - 1)
	before, errBefore := strconv.ParseUint(was, 16, 64)
	after, errAfter := strconv.ParseUint(is, 16, 64)
	return errBefore == nil && errAfter == nil && before|trap == after
}
