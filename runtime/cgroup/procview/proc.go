package procview

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// The functions below generate a container's version of a file. They start from the host's text, because lines about
// the machine are kept and kernels differ in which lines they have.

// meminfo reports 0 for the fields that are not counted per container.
func meminfo(host string, f runtime.ProcStats) string {
	if f.RAM.Size < 0 {
		return host
	}
	parts := f.Parts
	file := parts["Active(file)"] + parts["Inactive(file)"]
	free := max(f.RAM.Size-f.RAM.Used, 0)
	swap := bytesOf(host, "SwapTotal")
	if f.Swap.Size >= 0 {
		swap = min(swap, f.Swap.Size)
	}
	mine := map[string]int64{
		"MemTotal": f.RAM.Size, "MemFree": free, "MemAvailable": min(free+file+parts["SReclaimable"], f.RAM.Size),
		"Active":    parts["Active(anon)"] + parts["Active(file)"],
		"Inactive":  parts["Inactive(anon)"] + parts["Inactive(file)"],
		"SwapTotal": swap, "SwapFree": max(swap-f.Swap.Used, 0), "KReclaimable": parts["SReclaimable"],
		"CommitLimit": f.RAM.Size + swap, "Committed_AS": parts["AnonPages"],
	}
	maps.Copy(mine, parts)
	var out strings.Builder
	for line := range strings.Lines(host) {
		if name, _, _ := strings.Cut(line, ":"); isHostField(name) {
			out.WriteString(line)
		} else {
			fmt.Fprintf(&out, "%-16s%8d kB\n", name+":", mine[name]/1024)
		}
	}
	return out.String()
}

// bytesOf returns a field of /proc/meminfo in bytes.
func bytesOf(text, name string) (kib int64) {
	_, after, _ := strings.Cut(text, "\n"+name+":")
	_, _ = fmt.Sscan(after, &kib) // 0 if it is missing
	return kib * 1024
}

// isHostField reports whether a field of /proc/meminfo describes the machine.
func isHostField(name string) bool {
	return slices.ContainsFunc([]string{"Vmalloc", "HugePages_", "Hugepagesize", "DirectMap"},
		func(p string) bool { return strings.HasPrefix(name, p) })
}

// ticks converts to hundredths of a second, the unit of /proc/stat on every architecture.
func ticks(usec int64) int64 { return usec / 10_000 }

// stat counts the CPU time that the container has not used as idle. Interrupts and context switches are the host's.
func stat(host string, f runtime.ProcStats, now clock, n runtime.Tasks) string {
	var out strings.Builder
	var all [3]int64
	var lines []string
	for _, t := range f.CPUTimes {
		idle := max(now.up.Microseconds()-t.User-t.System, 0)
		for i, usec := range []int64{t.User, t.System, idle} {
			all[i] += usec
		}
		lines = append(lines, cpuLine("cpu"+strconv.Itoa(t.CPU)+" ", t.User, t.System, idle))
	}
	out.WriteString(cpuLine("cpu  ", all[0], all[1], all[2]) + strings.Join(lines, ""))
	for line := range strings.Lines(host) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch {
		case strings.HasPrefix(name, "cpu"):
			continue
		case name == "intr": // drop the long list by interrupt
			value, _, _ = strings.Cut(value, " ")
		case name == "btime": // ps adds the start time of a process to this
			booted, _ := strconv.ParseInt(value, 10, 64)
			value = strconv.FormatInt(booted-int64(now.ahead.Seconds()), 10)
		case name == "procs_running":
			value = strconv.Itoa(max(n.Running, 1)) // the reader is running
		case name == "procs_blocked":
			value = strconv.Itoa(n.Blocked)
		}
		out.WriteString(name + " " + value + "\n")
	}
	return out.String()
}

func cpuLine(name string, user, system, idle int64) string {
	return fmt.Sprintf("%s%d 0 %d %d 0 0 0 0 0 0\n", name, ticks(user), ticks(system), ticks(idle))
}

// clock is the time of a container.
type clock struct {
	up    time.Duration // uptime, without the downtime of migrations
	ahead time.Duration // offset from the host's boot time clock
}

// cpuinfo keeps the entries of the CPUs that the container may use.
func cpuinfo(host string, f runtime.ProcStats) string {
	var out strings.Builder
	for paragraph := range strings.SplitSeq(host, "\n\n") {
		key, rest, _ := strings.Cut(paragraph, ":")
		number, _, _ := strings.Cut(rest, "\n")
		n, err := strconv.Atoi(strings.TrimSpace(number))
		other := err == nil && strings.TrimSpace(key) == "processor" &&
			!slices.ContainsFunc(f.CPUTimes, func(t runtime.CPUTime) bool { return t.CPU == n })
		if !other && strings.TrimSpace(paragraph) != "" {
			out.WriteString(strings.TrimSuffix(paragraph, "\n") + "\n\n")
		}
	}
	return out.String()
}

// sector is the unit of /proc/diskstats, in bytes.
const sector = 512

// diskstats lists the disks that the container has used. Times are not counted per container.
func diskstats(host string, f runtime.ProcStats) string {
	var out strings.Builder
	for line := range strings.Lines(host) {
		words := strings.Fields(line)
		if len(words) < 14 {
			continue
		}
		i := slices.IndexFunc(f.Disks, func(d runtime.DiskIO) bool { return d.Device == words[0]+":"+words[1] })
		if i < 0 {
			continue
		}
		d := f.Disks[i]
		fmt.Fprintf(&out, "%4s %7s %s %d 0 %d 0 %d 0 %d 0", words[0], words[1], words[2], d.Reads, d.Read/sector,
			d.Writes, d.Written/sector)
		out.WriteString(strings.Repeat(" 0", len(words)-11) + "\n")
	}
	return out.String()
}

// swaps shows the swap space that the container may use as one unnamed device.
func swaps(host string, f runtime.ProcStats) string {
	heading, devices, _ := strings.Cut(host, "\n")
	var kib int64
	for line := range strings.Lines(devices) {
		if words := strings.Fields(line); len(words) > 2 {
			n, _ := strconv.ParseInt(words[2], 10, 64)
			kib += n
		}
	}
	if f.Swap.Size >= 0 {
		kib = min(kib, f.Swap.Size/1024)
	}
	if kib > 0 {
		heading += fmt.Sprintf("\nnone\t\t\t\t\tvirtual\t\t%d\t\t%d\t\t0", kib, f.Swap.Used/1024)
	}
	return heading + "\n"
}

// loadavg reports the reader's pid as the most recent one.
func loadavg(l load, newest string) string {
	return fmt.Sprintf("%.2f %.2f %.2f %d/%d %s\n", l.averages[0], l.averages[1], l.averages[2], max(l.now.Running, 1),
		l.now.All, newest)
}
