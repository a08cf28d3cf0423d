package memory

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// missingPages is how many pages a helper lacks.
const missingPages = 100

// helper is a process with missing memory, like one that CRIU restores lazily. It reads one-byte commands.
type helper struct {
	t     *testing.T
	cmd   *exec.Cmd
	in    io.WriteCloser
	out   io.Reader
	first uint64 // its first page
}

// Commands for a helper.
const (
	handOver = 'h'
	fork     = 'f' // with MADV_DONTFORK on the second half of the memory
	breed    = 'b' // fork many children that exit at once
	show     = 's'
)

// newHelper starts a helper that passes its userfaultfd to the socket in a directory.
func newHelper(t *testing.T, dir string) *helper {
	t.Helper()
	testenv.NeedRoot(t)
	l := &helper{t: t, cmd: exec.Command(os.Args[0], "-test.run=^TestHelperProcess$")}
	l.cmd.Env = append(os.Environ(), "LAZY_HELPER_DIR="+dir)
	l.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	l.cmd.Stderr = os.Stderr
	var err error
	l.in, err = l.cmd.StdinPipe()
	must(t, err)
	l.out, err = l.cmd.StdoutPipe()
	must(t, err)
	must(t, l.cmd.Start())
	t.Cleanup(l.end)
	must(t, binary.Read(l.out, binary.NativeEndian, &l.first))
	return l
}

// end kills the helper and its children.
func (l *helper) end() {
	_ = syscall.Kill(-l.cmd.Process.Pid, syscall.SIGKILL)
	_ = l.cmd.Wait()
}

func (l *helper) tell(what byte) {
	l.t.Helper()
	_, err := l.in.Write([]byte{what})
	must(l.t, err)
}

// TestHelperProcess is the helper's main function, not a test.
func TestHelperProcess(t *testing.T) {
	dir := os.Getenv("LAZY_HELPER_DIR")
	if dir == "" {
		return
	}
	region, err := unix.Mmap(-1, 0, missingPages*PageSize, unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_PRIVATE|unix.MAP_ANON)
	must(t, err)
	at := uint64(uintptr(unsafe.Pointer(&region[0])))
	fd, _, e := unix.Syscall(unix.SYS_USERFAULTFD, unix.O_CLOEXEC|unix.O_NONBLOCK, 0, 0)
	if e != 0 {
		t.Fatal(e)
	}
	const api, register = 0xc018aa3f, 0xc020aa00
	const forks, remaps, removes, unmaps = 1 << 1, 1 << 2, 1 << 3, 1 << 6
	if _, _, e = unix.Syscall(unix.SYS_IOCTL, fd, api,
		uintptr(unsafe.Pointer(&[3]uint64{0xaa, forks | remaps | removes | unmaps}))); e == 0 {
		_, _, e = unix.Syscall(unix.SYS_IOCTL, fd, register,
			uintptr(unsafe.Pointer(&[4]uint64{at, uint64(len(region)), 1})))
	}
	if e != 0 {
		t.Fatal(e)
	}
	must(t, binary.Write(os.Stdout, binary.NativeEndian, at/PageSize))
	for told := make([]byte, 1); ; {
		if _, err := os.Stdin.Read(told); err != nil {
			os.Exit(0)
		}
		switch told[0] {
		case handOver:
			must(t, passUffd(filepath.Join(dir, lazySocketName), int(fd)))
		case fork:
			must(t, unix.Madvise(region[missingPages/2*PageSize:], unix.MADV_DONTFORK))
			forkOne(false)
			_, err = os.Stdout.Write(told)
			must(t, err)
		case breed:
			for range 100 {
				_, err = syscall.Wait4(forkOne(true), nil, 0, nil)
				must(t, err)
			}
			_, err = os.Stdout.Write(told)
			must(t, err)
		case show:
			_, err = os.Stdout.Write(region)
			must(t, err)
		}
	}
}

// forkOne forks a child that exits at once or blocks forever.
func forkOne(ends bool) int {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	pid, _, _ := syscall.RawSyscall(syscall.SYS_CLONE, uintptr(syscall.SIGCHLD), 0, 0)
	for pid == 0 {
		if ends {
			_, _, _ = syscall.RawSyscall(syscall.SYS_EXIT_GROUP, 0, 0, 0)
		}
		_, _, _ = syscall.RawSyscall(syscall.SYS_PPOLL, 0, 0, 0)
	}
	return int(pid)
}

// passUffd plays CRIU's part for the only process of a container.
func passUffd(socket string, fd int) error {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket, Net: "unix"})
	if err != nil {
		return err
	}
	defer conn.Close()
	err = binary.Write(conn, binary.NativeEndian, int32(1))
	if err == nil {
		_, _, err = conn.WriteMsgUnix([]byte{0}, unix.UnixRights(fd), nil)
	}
	return errors.Join(err, binary.Write(conn, binary.NativeEndian, int32(lazyEnd)))
}

// unguarded is a Guard that does nothing.
type unguarded struct{ lost chan struct{} }

func (unguarded) Hold(int) error          { return nil }
func (unguarded) Release() error          { return nil }
func (g unguarded) Lost() <-chan struct{} { return g.lost }

// startPostCopy starts a Lazy for a helper, with a source that may or may not reply.
func startPostCopy(t *testing.T, answers bool, timeout time.Duration) (*helper, *Lazy, chan error) {
	t.Helper()
	dir := t.TempDir()
	p := newHelper(t, dir)
	writeImage(t, dir, "pagemap-1.img", message(1, 1), message(1, p.first*PageSize, 4, peLazy, 5, missingPages))
	questions, failed := make(chan []byte, missingPages), make(chan error, 1)
	l, err := StartLazy(dir, LazyConfig{
		Guard: unguarded{make(chan struct{})}, Timeout: timeout,
		Request: func(q []byte) { questions <- q },
		Fail:    func(err error) { failed <- err },
	})
	must(t, err)
	t.Cleanup(func() { p.end(); must(t, l.Close()) })
	go func() {
		send := NewSender()
		for q := range questions {
			w, err := DecodePageRequest(q)
			if !answers {
				continue
			}
			out := bytes.NewBuffer(q)
			if err == nil {
				err = send.Reply(out, w.Space, w.Page, p.memory()[(w.Page-p.first)*PageSize:][:w.N*PageSize])
			}
			if err = errors.Join(err, l.Deliver(out.Bytes())); err != nil {
				l.Abort(err)
			}
		}
	}()
	return p, l, failed
}

// memory returns the helper's expected memory.
func (l *helper) memory() []byte {
	b := make([]byte, missingPages*PageSize)
	for i := range b {
		b[i] = byte(1 + i/PageSize)
	}
	clear(b[firstZero*PageSize:][:zeroPages*PageSize])
	return b
}

// The zero pages of a helper. They span two requests.
const firstZero, zeroPages = 45, 30

func TestPostCopyAllocatesNoZeroPages(t *testing.T) {
	p, l, _ := startPostCopy(t, true, time.Minute)
	p.tell(handOver)
	must(t, l.FetchAll(t.Context()))
	p.hasAll()

	pagemap, err := openPagemap(p.cmd.Process.Pid)
	must(t, err)
	defer pagemap.Close()
	got, err := ownPages(&proc.PageWindow{File: pagemap}, extent{p.first, p.first + missingPages})
	want := extents{{p.first, p.first + firstZero}, {p.first + firstZero + zeroPages, p.first + missingPages}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("the pages %v are allocated, want %v: %v", got, want, err)
	}
}

func (l *helper) hasAll() {
	l.t.Helper()
	l.tell(show)
	got := make([]byte, missingPages*PageSize)
	_, err := io.ReadFull(l.out, got)
	must(l.t, err)
	if !bytes.Equal(got, l.memory()) {
		l.t.Error("the helper's memory differs from the source's")
	}
}

// FetchAll may be called before a restored process has been received from CRIU.
func TestFetchAllWaitsForProcesses(t *testing.T) {
	p, l, _ := startPostCopy(t, true, time.Minute)
	rest := make(chan error, 1)
	go func() { rest <- l.FetchAll(t.Context()) }()
	for resting := false; !resting; {
		l.mu.Lock()
		resting = l.fetching
		l.mu.Unlock()
	}
	p.tell(handOver)
	must(t, <-rest)
	p.hasAll()
}

// Children that have exited are dropped during post-copy.
func TestManyChildren(t *testing.T) {
	p, l, failed := startPostCopy(t, true, time.Minute)
	p.tell(handOver)
	p.tell(breed)
	_, err := p.out.Read(make([]byte, 1))
	must(t, err)
	l.mu.Lock()
	n := len(l.procs)
	l.mu.Unlock()
	if n > 70 {
		t.Errorf("%d processes are tracked, but only one is alive", n)
	}
	must(t, l.FetchAll(t.Context()))
	p.hasAll()
	select {
	case err := <-failed:
		t.Error(err)
	default:
	}
}

// Memory that a child has not inherited is not an error.
func TestMemoryThatIsNotForked(t *testing.T) {
	p, l, _ := startPostCopy(t, true, time.Minute)
	p.tell(handOver)
	p.tell(fork)
	_, err := p.out.Read(make([]byte, 1))
	must(t, err)
	must(t, l.FetchAll(t.Context()))
	p.hasAll()
}

// Unanswered requests are repeated after a reconnection, and duplicate replies are accepted.
func TestResend(t *testing.T) {
	p, l, failed := startPostCopy(t, true, time.Minute)
	reply, broken := l.Request, make(chan []byte, missingPages)
	l.mu.Lock() // no request has been sent yet
	l.Request = func(q []byte) { broken <- q }
	l.mu.Unlock()
	p.tell(handOver)
	rest := make(chan error, 1)
	go func() { rest <- l.FetchAll(t.Context()) }()
	lost := [][]byte{<-broken, <-broken}
	l.mu.Lock()
	l.Request = reply
	l.mu.Unlock()
	l.Resend()
	l.Resend()
	must(t, <-rest)
	p.hasAll()
	select {
	case err := <-failed:
		t.Errorf("%v, after %d requests were lost", err, len(lost))
	default:
	}
}

func TestSourceTimeout(t *testing.T) {
	p, l, failed := startPostCopy(t, false, 50*time.Millisecond)
	p.tell(handOver)
	rest := make(chan error, 1)
	go func() { rest <- l.FetchAll(t.Context()) }()
	select {
	case err := <-rest:
		if err == nil {
			t.Error("FetchAll succeeded without a reply")
		}
	case <-time.After(10 * time.Second):
		t.Fatal("FetchAll did not time out")
	}
	if err := <-failed; err == nil {
		t.Error("Fail was not called")
	}
}

// When the agent dies, the guard kills the container, unless the guarded processes have already exited.
func TestGuard(t *testing.T) {
	if note := os.Getenv("GUARD_MEMORY"); note != "" {
		must(t, RunGuard(func() error { return os.WriteFile(note, nil, 0o600) }))
		os.Exit(0)
	}
	if probeAddress < 64<<10 || probeAddress%PageSize != 0 {
		t.Errorf("%#x is below the usual vm.mmap_min_addr", probeAddress)
	}
	for _, alive := range []bool{true, false} {
		dir := t.TempDir()
		note := filepath.Join(dir, "ended")
		p := newHelper(t, dir)
		root, err := os.OpenRoot(dir)
		must(t, err)
		s, err := listenLazy(root)
		must(t, err)
		t.Setenv("GUARD_MEMORY", note)
		g, err := StartGuard(os.Args[0], "-test.run=^TestGuard$")
		must(t, err)
		p.tell(handOver)
		must(t, s.accept(func(_, fd int) error {
			if exited(fd) {
				t.Error("a live process is reported as exited")
			}
			return errors.Join(g.Hold(fd), unix.Close(fd))
		}))
		if !alive {
			p.end()
		}
		must(t, errors.Join(g.conn.Close(), s.close(), root.Close()))
		<-g.Lost()
		if _, err := os.Stat(note); (err == nil) != alive {
			t.Errorf("process alive: %t, guard's marker: %v", alive, err)
		}
	}
}
