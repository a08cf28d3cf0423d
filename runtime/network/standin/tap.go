// Package standin serves the tap interface that takes the place of a sleeping container's NIC. It answers address
// resolution, pings and connections to closed ports, and holds the frames that must wake the container. Package network
// connects the interface to a bridge.
//
// The one rule for callers: apply the container's firewall before a frame reaches the tap, because any frame for a
// listener wakes the container.
package standin

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Limits of the held frames of one NIC. Further frames are dropped, and their senders retransmit them.
const (
	maxHeld      = 4096
	maxHeldBytes = 2 << 20
	maxAge       = time.Minute
)

// Tap is an open tap interface. It is safe for concurrent use.
type Tap struct {
	file   *os.File
	conn   syscall.RawConn
	wanted func(cause string)

	mu       sync.Mutex
	identity Identity
	ports    *runtime.OpenPorts
	held     []heldFrame // oldest first
	bytes    int
}

type heldFrame struct {
	frame []byte
	at    time.Time
}

// Open creates a tap interface, or attaches to the one that an earlier process has left. It calls wanted, which must
// not block, for each frame that must wake the container. Call Configure before the interface is up.
func Open(name string, wanted func(cause string)) (*Tap, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("cannot open /dev/net/tun: %w; load the kernel module tun", err)
	}
	request, err := unix.NewIfreq(name)
	if err == nil {
		request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_NOFILTER) // the earlier filter went with its process
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}
	if err == nil { // otherwise the exit of the agent would wait for the removal of each interface
		err = unix.IoctlSetInt(fd, unix.TUNSETPERSIST, 1)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("cannot create the interface %s: %w", name, err), unix.Close(fd))
	}
	t := &Tap{file: os.NewFile(uintptr(fd), name), wanted: wanted}
	if t.conn, err = t.file.SyscallConn(); err != nil {
		return nil, errors.Join(err, t.file.Close())
	}
	go func() { _ = t.conn.Read(func(fd uintptr) bool { return !t.drain(int(fd)) }) }() // until Close
	return t, nil
}

// Configure sets the addresses of the NIC and calls Listen.
func (t *Tap) Configure(id Identity, ports *runtime.OpenPorts) error {
	filter := id.filter()
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	var errno syscall.Errno
	err := t.conn.Control(func(fd uintptr) {
		_, _, errno = unix.Syscall(unix.SYS_IOCTL, fd, unix.TUNATTACHFILTER, uintptr(unsafe.Pointer(&program)))
	})
	if errno != 0 || err != nil {
		return fmt.Errorf("cannot filter the frames of %s: %w", t.file.Name(), cmp.Or[error](err, errno))
	}
	t.mu.Lock()
	t.identity = id
	t.mu.Unlock()
	t.Listen(ports)
	return nil
}

// Listen sets the container's ports and judges the held frames again. It reports whether one of them must wake the
// container. With nil, all frames are held and none wakes it.
func (t *Tap) Listen(ports *runtime.OpenPorts) (wanted bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	held := t.held
	t.ports = ports
	t.held = nil
	t.bytes = 0
	for _, h := range held {
		wanted = t.receive(h.frame, h.at) || wanted
	}
	return wanted
}

// Held returns the held frames, oldest first, and keeps them. The caller must not change them.
func (t *Tap) Held() (frames [][]byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range t.held {
		frames = append(frames, h.frame)
	}
	return frames
}

// Take removes and returns the held frames, including those that wait in the kernel.
func (t *Tap) Take() (frames [][]byte) {
	_ = t.conn.Control(func(fd uintptr) { t.drain(int(fd)) }) // fails after Close
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expire(time.Now())
	for _, h := range t.held {
		frames = append(frames, h.frame)
	}
	t.held = nil
	t.bytes = 0
	return frames
}

// Close detaches from the interface, which remains.
func (t *Tap) Close() error { return t.file.Close() }

// buffers spares each sleeping container a buffer of its own.
var buffers = sync.Pool{New: func() any { return new([1 << 16]byte) }}

// drain reads the frames that wait. It reports false if the interface is gone.
func (t *Tap) drain(fd int) bool {
	b := buffers.Get().(*[1 << 16]byte)
	defer buffers.Put(b)
	for range maxHeld { // a flood must not hold up Take
		t.mu.Lock()
		n, err := unix.Read(fd, b[:])
		if err == nil {
			t.receive(b[:n], time.Now())
		}
		t.mu.Unlock()
		if err != nil && !errors.Is(err, unix.EINTR) {
			return errors.Is(err, unix.EAGAIN)
		}
	}
	return true
}

// receive needs mu. It reports whether the frame must wake the container.
func (t *Tap) receive(frame []byte, at time.Time) bool {
	v := t.identity.judge(frame, t.ports)
	if v.reply != nil {
		_, _ = t.file.Write(v.reply) // or the sender asks again
	}
	if t.expire(at); v.hold && len(t.held) < maxHeld && t.bytes+len(frame) <= maxHeldBytes {
		t.held = append(t.held, heldFrame{bytes.Clone(frame), at})
		t.bytes = t.bytes + len(frame)
	}
	if v.cause != "" {
		t.wanted(v.cause)
	}
	return v.cause != ""
}

// expire needs mu. It drops the frames whose senders have given up.
func (t *Tap) expire(now time.Time) {
	for len(t.held) > 0 && now.Sub(t.held[0].at) > maxAge {
		t.bytes = t.bytes - len(t.held[0].frame)
		t.held = slices.Delete(t.held, 0, 1)
	}
}
