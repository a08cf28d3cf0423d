package process

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// CRIU saves the completed events of Linux AIO, and forgets the requests that are still pending. Reads, writes and
// syncs end by themselves, also while the process is frozen, so they are waited for. Polls are submitted again.

// aioContext is a context that has pending polls.
type aioContext struct {
	ID    uint64             `json:"id"`
	Polls []taskinfo.AIOPoll `json:"polls"`
	tail  uint32
}

// ioTimeout is how long a frozen process may take to complete its AIO reads and writes.
const ioTimeout = 5 * time.Second

// WaitForIO waits until the AIO reads, writes and syncs of frozen processes have completed.
func WaitForIO(pids []int) error {
	info, err := taskinfo.Open()
	if err != nil {
		return nil // Capture reports it
	}
	end := time.Now().Add(ioTimeout)
	for _, pid := range pids {
		if _, err := idleAIO(info, pid, end); err != nil && !proc.HasExited(pid) {
			return err
		}
	}
	return nil
}

// idleAIO returns the contexts of a frozen process as soon as only polls are pending.
func idleAIO(info *taskinfo.Reader, pid int, end time.Time) ([]taskinfo.AIOContext, error) {
	for ; ; time.Sleep(200 * time.Microsecond) {
		late := time.Now().After(end)
		all, err := info.AIO(pid)
		if err == nil && !slices.ContainsFunc(all, func(c taskinfo.AIOContext) bool { return c.Busy != 0 }) {
			return all, nil
		}
		if late || proc.HasExited(pid) { // an earlier error can come from a poll that completed during the walk
			return nil, errors.Join(fmt.Errorf("the AIO requests of process %s did not complete within %s; "+
				"try again when its disk is less busy, or raise its I/O limits", proc.Guest(pid), ioTimeout), err)
		}
	}
}

func readAIO(info *taskinfo.Reader, t *task) (out []aioContext, err error) {
	all, err := idleAIO(info, t.pid, time.Now().Add(ioTimeout))
	for _, c := range all {
		if len(c.Polls) > 0 {
			out = append(out, aioContext{c.ID, c.Polls, c.Tail})
		}
	}
	return out, err
}

// aioUnchanged fails if a poll has completed during the dump. The images may then hold its event and also the request,
// or the event without the count in its eventfd.
func (r *reader) aioUnchanged() error {
	return r.eachProcess(func(t *task, p *process) error {
		if len(p.AIO) == 0 {
			return nil
		}
		now, err := readAIO(r.checker.info, t)
		same := func(a, b aioContext) bool { return a.tail == b.tail && len(a.Polls) == len(b.Polls) }
		if err == nil && !slices.EqualFunc(now, p.AIO, same) {
			err = errors.New("an AIO poll completed during the checkpoint; try again")
		}
		return err
	})
}

// checkAIO finds polls that cannot be submitted again.
func (c *checker) checkAIO(t *task) error {
	all, err := c.info.AIO(t.pid)
	for _, context := range all {
		if len(context.Polls) == 0 {
			continue
		}
		isWritable := t.writableMemory()
		for _, p := range context.Polls {
			eventFDClosed := p.Notify && p.EventFD < 0
			if p.FD < 0 || eventFDClosed {
				c.transient(t, "it has a pending AIO poll for a descriptor that it has closed")
			} else if !isWritable(p.Block) {
				c.transient(t, "it has a pending AIO poll whose control block it has unmapped")
			}
		}
	}
	return err
}

// writableMemory returns a function that reports whether the process can write to an address.
func (t *task) writableMemory() func(address uint64) bool {
	var all []taskinfo.Range
	for m := range proc.Mappings(t.pid) {
		if m.Readable() && m.Writable() {
			all = append(all, taskinfo.Range{Start: m.Start, End: m.End})
		}
	}
	return func(address uint64) bool {
		return slices.ContainsFunc(all, func(r taskinfo.Range) bool { return r.Start <= address && address < r.End })
	}
}

// iocb is struct iocb on a little-endian machine.
type iocb struct {
	Data            uint64
	Key, RWFlags    uint32
	Opcode, Prio    uint16
	FD              uint32
	Buffer, Size    uint64
	Offset, _       uint64
	Flags, ResultFD uint32
}

func submitPolls(rs *remotes, t *task, contexts []aioContext) error {
	for _, c := range contexts {
		r, err := rs.of(t)
		for i := 0; i < len(c.Polls) && err == nil; i++ {
			err = submitPoll(r, c.ID, c.Polls[i])
		}
		if err != nil {
			return fmt.Errorf("failed to submit an AIO poll again: %w", err)
		}
	}
	return nil
}

// submitPoll submits from the address of the original control block, because the event reports that address and
// io_cancel looks for it. The process may have reused the memory, so its contents are put back.
func submitPoll(r *remote, context uint64, p taskinfo.AIOPoll) error {
	const commandPoll, flagResultFD = 5, 1
	block := iocb{Data: p.Data, Opcode: commandPoll, FD: uint32(p.FD), Buffer: uint64(p.Events)}
	if p.Notify {
		block.Flags = flagResultFD
		block.ResultFD = uint32(p.EventFD)
	}
	var before iocb
	if err := r.ReadAt(ptrace.Bytes(&before), uintptr(p.Block)); err != nil {
		return err
	}
	err := r.WriteAt(ptrace.Bytes(&block), uintptr(p.Block))
	if err == nil {
		err = r.callWith(ptrace.Bytes(&p.Block), unix.SYS_IO_SUBMIT, uintptr(context), 1, r.Scratch())
	}
	return errors.Join(err, r.WriteAt(ptrace.Bytes(&before), uintptr(p.Block)))
}
