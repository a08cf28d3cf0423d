// Package estimate predicts the downtime of a live migration from what a container holds and from what the pre-copy
// rounds have measured.
//
// CRIU's work is priced with costs from one reference machine, and scaled by the measured speed of the source. The
// reading and sending of memory is priced with the rounds alone.
//
// The one rule for callers: a prediction is not a limit. It assumes that the target is as fast as the source, and that
// CRIU does not have to wait for a CPU.
package estimate

import "time"

// What a dump and a restore together cost on the reference machine. `make bench-downtime` and
// `make bench-servers` check them.
const (
	base          = 40 * time.Millisecond // namespaces, the network and the commit
	perProcess    = 2 * time.Millisecond
	perPair       = 1 * time.Microsecond // times the square of the number of processes
	perThread     = 700 * time.Microsecond
	perFile       = 100 * time.Microsecond
	perConnection = 200 * time.Microsecond
	perMapping    = 5 * time.Microsecond
	perMount      = 300 * time.Microsecond
	perMiB        = 650 * time.Microsecond // that CRIU copies into the restored processes
	perInherited  = 200 * time.Microsecond // MiB that CRIU only compares with the memory of a parent
	perStaged     = 10 * time.Microsecond  // MiB that CRIU only lists and moves
)

// Least is a downtime that no live migration undercuts, even on a host that is much faster than the reference machine.
const Least = base / 4

// Container counts the things in a container that CRIU handles one by one.
type Container struct {
	Processes   int
	Threads     int // including the first thread of each process
	Files       int // open file descriptors
	Connections int // TCP sockets
	Mappings    int // of all processes
	Mounts      int // of all mount namespaces

	// Slowness is how many times longer the host needs for work in the kernel than the reference machine.
	Slowness float64
}

// Fixed returns the part of the downtime that does not depend on the memory.
func (c Container) Fixed() time.Duration {
	n := time.Duration(c.Processes)
	sum := base + n*perProcess + n*n*perPair
	sum += time.Duration(c.Threads) * perThread
	sum += time.Duration(c.Files) * perFile
	sum += time.Duration(c.Connections) * perConnection
	sum += time.Duration(c.Mappings) * perMapping
	sum += time.Duration(c.Mounts) * perMount
	return c.scale(sum)
}

func (c Container) scale(d time.Duration) time.Duration {
	return time.Duration(float64(d) * c.Slowness)
}

// Round holds the measurements of a pre-copy round.
type Round struct {
	Read, Sent int64         // bytes
	Saved      int64         // bytes of Sent that compression has kept off the link
	Took       time.Duration // without the delays of a rate limit
}

// timeToSend returns how long the link needs for the data of another round, at its rate in r. The rounds may differ in
// how well they compress.
func (r Round) timeToSend(other Round) time.Duration {
	share := float64(other.Sent-other.Saved) / float64(max(1, r.Sent-r.Saved))
	took := time.Duration(float64(r.Took) * share)
	if r.Saved > 0 { // the compression may have been slower than the link
		return min(took, other.Took)
	}
	return took
}

// Memory describes the memory of a container after the pre-copy rounds.
type Memory struct {
	First  Round // it reads all memory
	Last   Round // it reads the written pages, shared memory, and memory whose writes are not tracked
	Staged int64 // bytes that the restore can take over without copying them
}

// A round may spend its time on other things than the transfer, so predictions assume at least minRate bytes per
// second. Only a round that sent most of what it read, and at least minSample bytes, measures the link.
const (
	minRate   = 100 << 20
	minSample = 4 << 20
)

// MemoryTime returns the part of the downtime that depends on the memory. The dump reads and sends about as much as the
// last round did. Then the restore copies what is not staged.
func (c Container) MemoryTime(m Memory) time.Duration { return m.lastPass() + c.restoreTime(m) }

// DumpTime returns the freeze for a checkpoint that stays on the host, after which the container continues.
func (c Container) DumpTime(m Memory) time.Duration { return c.Fixed()*2/3 + m.lastPass() }

// SuspendTime returns the freeze for such a checkpoint, its trial restore, the end of the processes, and their restore.
// FullTrial says that the trial restores the memory too.
func (c Container) SuspendTime(m Memory, fullTrial bool) time.Duration {
	const remount = 300 * time.Millisecond // of the disks, with the flushes and the network
	restores := c.restoreTime(m)
	if fullTrial {
		restores *= 2
	}
	return c.DumpTime(m) + c.Fixed() + restores + c.scale(remount)
}

func (m Memory) lastPass() time.Duration {
	first := m.First
	last := m.Last
	dump := min(last.Took, time.Duration(float64(last.Read)/minRate*float64(time.Second)))
	if first.Sent >= max(minSample, first.Read/2) {
		dump = max(dump, first.timeToSend(last))
	}
	return dump
}

func (c Container) restoreTime(m Memory) time.Duration {
	first := m.First
	all := max(first.Read, m.Last.Read)
	staged := min(max(m.Staged, 0), all) // the target reports it
	// The first round has sent a page only once, however many workers have it.
	inherited := min(max(first.Read-first.Sent, 0), all-staged)
	copied := all - staged - inherited
	restore := time.Duration(copied>>20) * perMiB
	restore += time.Duration(inherited>>20) * perInherited
	restore += time.Duration(staged>>20) * perStaged
	return c.scale(restore)
}

// TmpfsTime returns the part of the downtime that depends on the files in tmpfs mounts. The dump repeats the work of
// the last round, and also copies the bytes that the rounds have left out.
func TmpfsTime(lastRound time.Duration, left int64) time.Duration {
	return lastRound + time.Duration(float64(left)/minRate*float64(time.Second))
}
