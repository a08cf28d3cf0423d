package taskinfo

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Terminal is what a pseudo-terminal has queued.
type Terminal struct {
	Input     TerminalQueue `json:"input,omitzero"`      // for the slave
	Output    TerminalQueue `json:"output,omitzero"`     // for the master
	Stopped   bool          `json:"stopped,omitempty"`   // output is stopped, as by Ctrl-S
	Suspended bool          `json:"suspended,omitempty"` // output is stopped by tcflow
	Exclusive bool          `json:"exclusive,omitempty"` // TIOCEXCL is set on the slave
	Closed    bool          `json:"closed,omitempty"`    // all descriptors of the slave were closed
}

// TerminalQueue is one direction of a pseudo-terminal.
type TerminalQueue struct {
	Ready   []byte `json:"ready,omitempty"`   // the line discipline has processed it; includes an unfinished line
	Ends    []int  `json:"ends,omitempty"`    // indexes in Ready of the bytes that end a line; a zero byte is Ctrl-D
	Waiting []byte `json:"waiting,omitempty"` // it waits because the line discipline is full
}

// Terminal returns the queues of the pseudo-terminal whose master this process has at fd, and a number that identifies
// that terminal. Reading the terminal itself would empty the queues and miss an unfinished line.
func (r *Reader) Terminal(fd int) (t Terminal, id uint64, err error) {
	v := r.View()
	id = v.Follow(v.file(fd), "tty_file_private.tty")
	master := v.Load("tty_struct", id)
	slave := v.Load("tty_struct", master.Get("tty_struct.link"))
	t = Terminal{
		Input: v.terminalQueue(slave), Output: v.terminalQueue(master),
		Stopped: slave.Get("tty_struct.flow.stopped") != 0, Suspended: slave.Get("tty_struct.flow.tco_stopped") != 0,
		Exclusive: slave.Get("tty_struct.flags")&r.bits.exclusive != 0,
		Closed:    master.Get("tty_struct.flags")&r.bits.otherClosed != 0,
	}
	if v.Err != nil {
		return t, 0, fmt.Errorf("failed to read the queues of a terminal: %w", v.Err)
	}
	return t, id, nil
}

func (v *View) terminalQueue(tty Object) (q TerminalQueue) {
	// More than the kernel allows.
	const maxBuffers, maxBuffer = 1024, 64 << 10
	if tty.Get("tty_struct.disc_data") == 0 || tty.Get("tty_struct.termios.c_line") != 0 { // not N_TTY
		return q
	}
	data := v.Load("n_tty_data", tty.Get("tty_struct.disc_data"))
	ring := data.Bytes("n_tty_data.read_buf")
	ends := data.Bytes("n_tty_data.read_flags")
	from := data.Get("n_tty_data.read_tail")
	size := uint64(len(ring))
	for i := range min(data.Get("n_tty_data.read_head")-from, size) {
		at := (from + i) % size
		q.Ready = append(q.Ready, ring[at])
		if ends[at/8]>>(at%8)&1 != 0 {
			q.Ends = append(q.Ends, int(i))
		}
	}
	address := v.Follow(tty.Get("tty_struct.port"), "tty_port.buf.head")
	for n := 0; address != 0 && n < maxBuffers; n++ {
		buffer := v.Load("tty_buffer", address)
		unread := make([]byte, min(buffer.Get("tty_buffer.used")-buffer.Get("tty_buffer.read"), maxBuffer))
		v.Copy(unread, v.behind("tty_buffer", address)+buffer.Get("tty_buffer.read"))
		q.Waiting = append(q.Waiting, unread...)
		address = buffer.Get("tty_buffer.next")
	}
	return q
}

// InotifyEvents returns the watch descriptor of each unread event of an inotify descriptor of this process.
func (r *Reader) InotifyEvents(fd int) (watches []int, err error) {
	v := r.View()
	queue := v.file(fd) + v.Offset("fsnotify_group.notification_list")
	for _, event := range v.entries(queue, "inotify_event_info.fse.list") {
		watches = append(watches, int(int32(v.Follow(event, "inotify_event_info.wd"))))
	}
	if v.Err != nil {
		return nil, fmt.Errorf("failed to read an inotify queue: %w", v.Err)
	}
	return watches, nil
}

// NextWatch returns the number that the next watch of an inotify descriptor of this process would get.
func (r *Reader) NextWatch(fd int) (int, error) {
	v := r.View()
	next := v.Follow(v.file(fd)+v.Offset("fsnotify_group.inotify_data.idr"), "idr.idr_next")
	return int(next), v.Err
}

// IsSemaphore reports whether an eventfd has EFD_SEMAPHORE. Fd is a descriptor of this process.
func (r *Reader) IsSemaphore(fd int) bool {
	v := r.View()
	return v.Follow(v.file(fd), "eventfd_ctx.flags")&unix.EFD_SEMAPHORE != 0
}

// WriteErrors returns the descriptors of a process, open for writing, whose next fsync would report an error from an
// earlier write-back. It skips files that are closed meanwhile. It uses no file system, so it cannot hang.
func (r *Reader) WriteErrors(pid int) (failed []int) {
	const seen = 1 << 12 // ERRSEQ_SEEN; with another bit, errors that were seen would be reported too
	table := r.View()
	for fd, file := range table.filesOf(r.tasks.find(table, pid)) {
		v := r.View()
		if file == 0 || v.Follow(file, "file.f_inode", "inode.i_mode")&unix.S_IFMT != unix.S_IFREG ||
			v.Follow(file, "file.f_mode")&r.bits.writable == 0 {
			continue
		}
		if v.Follow(file, "file.f_inode", "inode.i_sb", "super_block.s_magic") == unix.OVERLAYFS_SUPER_MAGIC {
			// Since Linux 6.13 a struct ovl_file points to the real file. That type is in a module, but f_ref is as
			// new.
			file = v.Follow(file, "file.private_data")
			if v.Has("file.f_ref") {
				file = v.pointer(file)
			}
		}
		latest := v.Follow(file, "file.f_mapping", "address_space.wb_err")
		known := v.Follow(file, "file.f_wb_err")
		if v.Err == nil && latest|seen != known|seen {
			failed = append(failed, fd)
		}
	}
	return failed
}
