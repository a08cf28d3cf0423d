// Package oomlog reads from the kernel's log which processes the OOM killer has killed.
//
// The one rule for callers: the kernel overwrites old messages, so kills can be missing.
package oomlog

import (
	"bytes"
	"os"
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// RootVariable names the environment variable with the path of the host's cgroup namespace. Hosts that share a kernel
// need it, because they share its log too.
const RootVariable = "VZCLUSTER_CGROUP_ROOT"

// Kill is a killed process.
type Kill struct {
	Name string
	UID  uint32 // on the host
	// Limit is the cgroup that has run out of memory, or "" for the machine.
	Limit string
}

// The patterns match messages of the kernel only: those of programs have a priority above 7. A guest chooses the names
// of its processes and inner cgroups, so only the fields before and after those names can be trusted.
var (
	record  = regexp.MustCompile(`^[0-7],(\d+),[^;]*;(.*)`)
	summary = regexp.MustCompile(`^oom-kill:.*?,(?:oom_memcg=([^,]*)|global_oom),.*?task_memcg=(.*)`)
	killed  = regexp.MustCompile(`^(Memory cgroup out|Out) of memory[^:]*: Killed process \d+ \((.*)\) .* UID:(\d+) `)
)

// Log is a position in the kernel's log.
type Log struct {
	// Next is the number of the first message that Read does not skip.
	Next uint64

	root   string
	fd     int
	limit  string // of the last summary, which the kernel omits after ten kills in five seconds
	others bool   // the last summary was about another host
}

// Open opens the log at its oldest message. It stays open until the process exits.
func Open() (*Log, error) {
	fd, err := unix.Open("/dev/kmsg", unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: "/dev/kmsg", Err: err}
	}
	return &Log{root: os.Getenv(RootVariable), fd: fd}, nil
}

// Read returns the kills since its last call. It does not wait.
func (l *Log) Read() (kills []Kill) {
	var buf [8192]byte
	for {
		n, err := unix.Read(l.fd, buf[:])
		if err == unix.EPIPE { // messages were overwritten
			continue
		}
		if err != nil || n == 0 {
			return kills
		}
		if kill, found := l.parse(buf[:n]); found {
			kills = append(kills, kill)
		}
	}
}

func (l *Log) parse(message []byte) (kill Kill, found bool) {
	if !bytes.Contains(message, []byte("task_memcg=")) && !bytes.Contains(message, []byte("Killed process")) {
		return kill, false
	}
	fields := record.FindStringSubmatch(string(message))
	if fields == nil {
		return kill, false
	}
	if s := summary.FindStringSubmatch(fields[2]); s != nil {
		l.limit = s[1]
		l.others = !strings.Contains(s[2], l.root+"/")
	}
	number, _ := strconv.ParseUint(fields[1], 10, 64)
	k := killed.FindStringSubmatch(fields[2])
	if k == nil || l.others || number < l.Next {
		return kill, false
	}

	l.Next = number + 1
	uid, _ := strconv.ParseUint(k[3], 10, 32)
	kill = Kill{Name: k[2], UID: uint32(uid)}
	if k[1] != "Out" {
		kill.Limit = l.limit
	}
	return kill, true
}
