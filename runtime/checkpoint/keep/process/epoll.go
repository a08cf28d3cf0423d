package process

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
)

const epollLink = "anon_inode:[eventpoll]"

// perWatch is the size of a watch, in bytes.
const perWatch = 48

// watch is an entry of an epoll set, as one process sees it.
type watch struct {
	task        *task
	epoll, fd   int
	events      uint32
	data, inode uint64
}

func (t *task) watches(epoll int) (out []watch, err error) {
	err = t.eachWatch(epoll, func(w watch) { out = append(out, w) })
	return out, err
}

func (t *task) eachWatch(epoll int, use func(watch)) error {
	// tfd: 5 events: 19 data: 5 pos:0 ino:1a2b sdev:8
	return proc.Lines(t.path("fdinfo/"+strconv.Itoa(epoll)), func(line []byte) error {
		entry, isEntry := strings.CutPrefix(string(line), "tfd:")
		if !isEntry {
			return nil
		}
		words := strings.Fields(entry)
		if len(words) < 7 {
			return fmt.Errorf("cannot parse the epoll entry %q", words)
		}
		w := watch{task: t, epoll: epoll}
		w.fd, _ = strconv.Atoi(words[0])
		events, _ := strconv.ParseUint(words[2], 16, 32)
		w.events = uint32(events)
		w.data, _ = strconv.ParseUint(words[4], 16, 64)
		w.inode, _ = strconv.ParseUint(strings.TrimPrefix(words[6], "ino:"), 16, 64)
		use(w)
		return nil
	})
}

// disarmed reports whether an EPOLLONESHOT entry has fired. Every other entry has EPOLLERR.
func (w watch) disarmed() bool { return w.events&unix.EPOLLERR == 0 }

func (w watch) control(r *remote, operation uintptr, events uint32) error {
	event := unix.EpollEvent{Events: events, Fd: int32(w.data), Pad: int32(w.data >> 32)}
	return r.callWith(ptrace.Bytes(&event), unix.SYS_EPOLL_CTL, uintptr(w.epoll), operation, uintptr(w.fd), r.Scratch())
}

// socketWatches returns the epoll entries of sockets, by the link of the socket. It includes the borrowed sets.
func (in *inventory) socketWatches(borrowed []holder) (map[string][]watch, error) {
	sets := slices.Clone(borrowed)
	for _, t := range in.tasks {
		for _, d := range t.descriptors {
			if d.Target == epollLink {
				sets = append(sets, holder{t, d.FD})
			}
		}
	}
	out := map[string][]watch{}
	for _, set := range sets {
		watches, err := set.watches(set.fd)
		if err != nil {
			return nil, err
		}
		for _, w := range watches {
			if link := set.descriptor(w.fd).Target; link == fmt.Sprintf("socket:[%d]", w.inode) {
				out[link] = append(out[link], w)
			}
		}
	}
	return out, nil
}

// hasTargetIn reports whether a process has the watched file under the number of the entry.
func (w watch) hasTargetIn(t *task) bool {
	const compareTarget = 7                          // KCMP_EPOLL_TFD
	slot := [3]uint32{uint32(w.epoll), uint32(w.fd)} // struct kcmp_epoll_slot
	order, _, errno := unix.Syscall6(unix.SYS_KCMP, uintptr(t.pid), uintptr(w.task.pid), compareTarget,
		uintptr(w.fd), uintptr(unsafe.Pointer(&slot)), 0)
	return errno == 0 && order == 0
}

// borrowQueuedEpolls gives each epoll set in the queue of a unix socket to a process that has this socket. The caller
// must close these descriptors.
func (w *peerWriter) borrowQueuedEpolls() (borrowed []holder, err error) {
	restored := checker{frozen: true}
	for _, s := range w.unix {
		holders := w.holders[s.link()]
		if len(holders) == 0 || !s.unread || s.listens() {
			continue
		}
		h := holders[0]
		if proc.FDInfo(h.pid, h.fd).Int("scm_fds") <= 0 {
			continue
		}
		r, failed := w.remotes.of(h.task)
		err := h.with(func(socket int) error {
			return restored.peek(socket, func(rights []int, _ string) {
				for _, fd := range rights {
					if failed == nil && proc.OwnLink(fd) == epollLink {
						var n uintptr
						n, failed = r.give(fd)
						borrowed = append(borrowed, holder{h.task, int(n)})
					}
				}
			})
		})
		if err := cmp.Or(err, failed); err != nil {
			return nil, fmt.Errorf("failed to reach an epoll set in the queue of a unix socket: %w", err)
		}
	}
	return borrowed, nil
}

// oneShots lists the disarmed entries of an epoll set. CRIU arms them for errors and hang-ups, which would hand a
// descriptor to a second thread while the first one still works on it.
type oneShots struct {
	Epoll int   `json:"epoll"`
	FDs   []int `json:"fds"`
}

func (t *task) readOneShots() (out []oneShots, err error) {
	for _, d := range t.descriptors {
		if d.Target != epollLink {
			continue
		}
		o := oneShots{Epoll: d.FD}
		err := t.eachWatch(d.FD, func(w watch) {
			// A restore holds the entries of all descriptors of a set.
			if t.bound.Spend("the entries of the epoll sets", perWatch) == nil && w.disarmed() {
				o.FDs = append(o.FDs, w.fd)
			}
		})
		if err := cmp.Or(err, t.bound.Err()); err != nil {
			return nil, err
		}
		if len(o.FDs) > 0 {
			slices.Sort(o.FDs)
			out = append(out, o)
		}
	}
	return out, nil
}

// disarm makes the entries fire, which is the only way to disarm one. That needs a descriptor that is readable or
// writable; other entries stay as CRIU has made them.
func (o oneShots) disarm(r *remote) error {
	before, err := r.task.watches(o.Epoll)
	if err != nil || len(before) == 0 || slices.ContainsFunc(before, watch.belongsToAnother) {
		return err
	}
	listed := func(w watch) bool { _, found := slices.BinarySearch(o.FDs, w.fd); return found }
	for _, w := range before {
		if listed(w) {
			if err := w.control(r, unix.EPOLL_CTL_MOD, w.events|unix.EPOLLIN|unix.EPOLLOUT); err != nil {
				return err
			}
		}
	}
	fired := map[uint64]bool{} // by data
	err = r.task.withFile(o.Epoll, func(fd int) error {
		events := make([]unix.EpollEvent, len(before))
		n, err := unix.EpollWait(fd, events, 0)
		for _, e := range events[:max(n, 0)] {
			fired[uint64(uint32(e.Fd))|uint64(e.Pad)<<32] = true
		}
		return err
	})
	if err != nil {
		return err
	}
	after, err := r.task.watches(o.Epoll)
	if err != nil || len(after) != len(before) {
		return fmt.Errorf("failed to read the epoll set again: %w", cmp.Or(err, error(unix.EAGAIN)))
	}
	for i, w := range before {
		switch {
		case listed(w) && !after[i].disarmed():
			err = w.control(r, unix.EPOLL_CTL_MOD, w.events)
		case !listed(w) && fired[w.data] && w.events&(unix.EPOLLET|unix.EPOLLONESHOT) != 0:
			// We have taken its event. EPOLL_CTL_MOD would fail for EPOLLEXCLUSIVE.
			if err = w.control(r, unix.EPOLL_CTL_DEL, 0); err == nil {
				err = w.control(r, unix.EPOLL_CTL_ADD, w.events)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// belongsToAnother reports whether the watched file is not at that descriptor of this process.
func (w watch) belongsToAnother() bool {
	st, err := w.task.statDescriptor(w.fd)
	return err != nil || st.Ino != w.inode
}
