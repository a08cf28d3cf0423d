package memory

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/waits"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestTracerHelper is the main function of the tracer's helper, not a test.
func TestTracerHelper(t *testing.T) {
	if flag.NArg() == 0 {
		t.Skip("only for the other tests")
	}
	must(t, waits.RunHelper(flag.Args()))
}

func newTracer(t *testing.T) waits.Tracer {
	return waits.Tracer{
		Helper: []string{os.Args[0], "-test.run=^TestTracerHelper$"},
		Log:    slog.New(slog.NewTextHandler(t.Output(), nil)),
	}
}

// transfer copies memory as a migration does. It plays CRIU and the target.
type transfer struct {
	*testing.T
	read    *Reader
	send    *Sender
	target  content
	omitted int                    // pages that CRIU left to the page server
	ignored func(page uint64) bool // says whose content may differ; may be nil
}

// eachTracker runs a test with each kind of tracker that the kernel supports.
func eachTracker(t *testing.T, test func(t *testing.T, start func(*testing.T) *transfer)) {
	testenv.NeedRoot(t)
	for name, supported := range map[string]bool{"userfaultfd": canProtect(), "soft-dirty": hasSoftDirty()} {
		t.Run(name, func(t *testing.T) {
			if !supported {
				t.Skip("not supported by this kernel")
			}
			test(t, func(t *testing.T) *transfer {
				m := &transfer{T: t, read: NewReader(newTracer(t)), send: NewSender(), target: content{}}
				m.read.canProtect, m.read.softDirty = name == "userfaultfd", name == "soft-dirty"
				t.Cleanup(m.read.Close)
				return m
			})
		})
	}
}

func (c content) put(space Space, page uint64, data []byte) {
	if c[space] == nil {
		c[space] = map[uint64][]byte{}
	}
	c[space][page] = data
}

// receive applies a pass to the target, and returns the pages that it lists.
func (m *transfer) receive(wire *bytes.Buffer) content {
	listed, last := content{}, Space(0)
	for wire.Len() > 0 {
		r, err := readRecord(wire)
		must(m.T, err)
		if r.space != last && listed[r.space] != nil {
			m.Fatalf("space %#x appears twice", r.space)
		}
		last = r.space
		for at := r.page; at < r.page+uint64(r.n); at++ {
			data := map[recordKind][]byte{recHave: m.target[r.space][at], recCopy: m.target[r.from][at]}[r.kind]
			switch r.kind {
			case recZero:
				data = page()
			case recData:
				data = wire.Next(PageSize)
			}
			m.target.put(r.space, at, data)
			listed.put(r.space, at, data)
		}
	}
	return listed
}

// round returns the number of pages that it has read.
func (m *transfer) round(pids ...int) int {
	var wire bytes.Buffer
	m.send.Begin(&wire, false)
	must(m.T, m.read.Round(m.Context(), pids, func(space Space, first uint64, data []byte) error {
		return m.send.Pages(space, first, data, 0)
	}))
	m.receive(&wire)
	return m.send.Stats().Pages
}

// finish sends the last pass of processes that write nothing. The target must then have exactly their pages.
func (m *transfer) finish(pids ...int) {
	var wire bytes.Buffer
	m.send.Begin(&wire, true)
	theirs, ours := net.Pipe()
	defer theirs.Close()
	served := make(chan error, 1)
	go func() { served <- Serve(ours, m.send, m.read); ours.Close() }()
	want := content{}
	for _, pid := range pids {
		m.dump(theirs, pid, want)
	}
	m.command(theirs, psForceClose, 0, 0, 0, 4)
	must(m.T, <-served)
	got := m.receive(&wire)
	for space, pages := range want {
		for at, data := range pages {
			if !bytes.Equal(got[space][at], data) && (m.ignored == nil || !m.ignored(at)) {
				m.Fatalf("page %#x of space %#x is wrong on the target; it has %d bytes", at, space,
					len(got[space][at]))
			}
		}
		if len(got[space]) != len(pages) {
			m.Fatalf("space %#x has %d pages, and %d on the target", space, len(pages), len(got[space]))
		}
	}
}

// command sends one command of CRIU and reads a reply of the given size.
func (m *transfer) command(conn net.Conn, cmd uint32, pages, addr uint64, space Space, size int) []byte {
	must(m.T, binary.Write(conn, binary.NativeEndian, [4]uint64{uint64(cmd), pages, addr, uint64(space)}))
	reply := make([]byte, size)
	_, err := io.ReadFull(conn, reply)
	must(m.T, err)
	return reply
}

// dump dumps a process and its segments as our build of CRIU does, and adds their pages to want.
func (m *transfer) dump(conn net.Conn, pid int, want content) {
	regions, err := readMaps(pid)
	must(m.T, err)
	pagemap, err := openPagemap(pid)
	must(m.T, err)
	defer pagemap.Close()
	open := func(space Space, birth uint64) bool {
		return m.command(conn, psOpen2, psOmitOffer, birth, space, 1)[0] == psOmitGrant
	}
	send := func(space Space, e extent, omit bool, from *os.File, exist extents) {
		if omit {
			m.command(conn, psAddFlags|peParent<<psFlagShift, e.end-e.first, e.first*PageSize, space, 0)
		}
		for _, e := range exist {
			data := make([]byte, (e.end-e.first)*PageSize)
			if _, err := from.ReadAt(data, int64(e.first*PageSize)); !errors.Is(err, io.EOF) {
				must(m.T, err)
			}
			for at := e.first; at < e.end; at++ {
				want.put(space, at, data[(at-e.first)*PageSize:][:PageSize])
			}
			if omit {
				m.omitted += len(data) / PageSize
				continue
			}
			m.command(conn, psAdd, e.end-e.first, e.first*PageSize, space, 0)
			_, err := conn.Write(data)
			must(m.T, err)
		}
	}
	for _, r := range regions {
		if space := SharedSpace(r.inode); r.shared && !r.skip && want[space] == nil {
			s := openSegment(pid, r)
			var exist extents
			must(m.T, s.chunks(func(e extent) error { exist.add(e); return nil }))
			length, _ := s.size()
			send(space, extent{0, uint64(length / PageSize)}, open(space, s.birth), s.file, exist)
			s.close()
		}
	}
	inside, err := insidePID(pid)
	must(m.T, err)
	mem, err := openMemory(pid)
	must(m.T, err)
	defer mem.Close()
	granted := open(ProcessSpace(inside), 0)
	for _, r := range regions {
		if r.shared || r.skip && (r.file || r.end-r.start > 4<<20) {
			continue
		}
		var exist extents
		must(m.T, entries(pagemap, r.pages(), func(page, entry uint64) {
			if own(entry) && entry&pmFrame != zeroFrame() {
				exist.add(extent{page, page + 1})
			}
		}))
		send(ProcessSpace(inside), r.pages(), granted && !r.file && !r.skip, mem, exist)
	}
}

// subject is a running testdata/subject.c.
type subject struct {
	*testing.T
	pid int
	in  io.Writer
	out *bufio.Reader
}

func buildSubject(t *testing.T) (start func(*testing.T) *subject) {
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "gcc")
	program := filepath.Join(t.TempDir(), "subject")
	if out, err := exec.Command("gcc", "-pthread", "-o", program, "testdata/subject.c").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return func(t *testing.T) *subject {
		cmd := exec.Command(program)
		in, err := cmd.StdinPipe()
		must(t, err)
		out, err := cmd.StdoutPipe()
		must(t, err)
		must(t, cmd.Start())
		t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
		s := &subject{t, cmd.Process.Pid, in, bufio.NewReader(out)}
		s.expect()
		return s
	}
}

func (s *subject) expect() {
	s.Helper()
	if line, err := s.out.ReadString('\n'); line != "ok\n" {
		s.Fatalf("the subject answered %q, %v", line, err)
	}
}

func (s *subject) do(command string) {
	s.Helper()
	fmt.Fprintln(s.in, command)
	s.expect()
}

func (s *subject) proc(name string) string {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", s.pid, name))
	return string(b)
}

// asleep returns the subject and its children when they all sleep.
func (s *subject) asleep() []int {
	pids := (&mutator{cmd: &exec.Cmd{Process: &os.Process{Pid: s.pid}}}).pids(s.T)
	for _, pid := range pids {
		until(s.T, func(p *subject) bool { return strings.Contains(p.proc("stat"), ") S ") }, &subject{pid: pid})
	}
	return pids
}

// impatient gives up Settle early.
type impatient struct{ Tracer }

func (i impatient) Settle(ctx context.Context, pids []int) bool {
	ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	return i.Tracer.Settle(ctx, pids)
}

// Each script is commands of the subject, with "|" for a round.
func TestChangesReachTheTarget(t *testing.T) {
	startSubject := buildSubject(t)
	eachTracker(t, func(t *testing.T, start func(*testing.T) *transfer) {
		for _, script := range []string{
			"| write readfile", "| write | write | scatter", "| scatter | readfile",
			"| dontneed", "| dontneed look", "| dontneed look | refill", "| free pageout look", "| pageout | write",
			"| replace", "| replace | write", "| unmap brk | brk", "| grow | write", "| guard | write",
			"| swap", "| swap | write", "| swap write | write | swap",
			"| write hide | show", "| hide", "hide | show write", "huge | write | collapse write", "| file | dontneed",
			"| fork write", "| fork | write | write", "sibling | order | order | write", "| sibling order | order",
			"| exec", "| exec | write | write | write", "sibling | exec | | write", "| aio write | write",
			"pin | unpin", "| pin | unpin | write",
			"share | child pwrite", "share | punch shrink", "share | child | detach seal",
		} {
			t.Run(script, func(t *testing.T) {
				s, m := startSubject(t), start(t)
				if strings.Contains(script, "pin") {
					m.read.tracer = impatient{m.read.tracer}
				}
				for step := range strings.FieldsSeq(script) {
					if step == "|" {
						m.round(s.asleep()...)
					} else {
						s.do(step)
					}
				}
				m.finish(s.asleep()...)
				if (m.omitted == 0) != strings.Contains(script, "aio") {
					t.Errorf("%d pages were omitted", m.omitted)
				}
			})
		}
	})
}

// The soft-dirty tracker notices moved and dropped pages by their frames, so this test needs no soft-dirty bits.
func TestMovedPagesAreFoundByFrame(t *testing.T) {
	s := buildSubject(t)(t)
	m := &transfer{T: t, read: NewReader(newTracer(t)), send: NewSender(), target: content{}}
	defer m.read.Close()
	m.read.canProtect, m.read.softDirty = false, true
	m.ignored = func(page uint64) bool { return page < 0x200000 || page >= 0x400000 } // all but the subject's two areas
	m.round(s.asleep()...)
	if again := m.round(s.asleep()...); again > 100 {
		t.Errorf("a round without writes read %d pages", again)
	}
	for _, command := range []string{"swap", "dontneed", "look"} {
		s.do(command)
	}
	if m.finish(s.asleep()...); m.omitted < 3800 {
		t.Errorf("%d pages were omitted", m.omitted)
	}
}

func TestOnlyChangedPagesAreReadAgain(t *testing.T) {
	startSubject := buildSubject(t)
	eachTracker(t, func(t *testing.T, start func(*testing.T) *transfer) {
		s, m := startSubject(t), start(t)
		s.do("small") // Debian's kernels use huge pages by default, and each has only one soft-dirty bit
		first := m.round(s.asleep()...)
		s.do("write")
		if second := m.round(s.asleep()...); first < 4096 || second < 301 || second > 400 {
			t.Errorf("the rounds read %d and %d pages", first, second)
		}
		if third := m.round(s.asleep()...); m.read.canProtect && third > 50 {
			t.Errorf("a round without writes read %d pages", third)
		}
		if m.read.Close(); strings.Contains(s.proc("smaps"), " uw") {
			t.Error("a mapping is still registered")
		}
	})
}

// The agent's mapping of a segment must not fill its holes, and must not keep it once the container has dropped it.
func TestSegmentsAreLeftAsTheyAre(t *testing.T) {
	s := buildSubject(t)(t)
	m := &transfer{T: t, read: NewReader(newTracer(t)), send: NewSender(), target: content{}}
	defer m.read.Close()
	s.do("share")
	m.round(s.pid)
	s.do("detach")
	m.round(s.pid)
	m.finish(s.asleep()...)
	for _, segment := range m.read.segments {
		if _, used := segment.size(); used > 12<<20 {
			t.Errorf("a segment uses %d bytes", used)
		}
	}
	if len(m.read.segments) != 2 || m.omitted < 2*2048 {
		t.Errorf("%d segments are mapped, and %d pages were omitted", len(m.read.segments), m.omitted)
	}
}

func TestProcessesDoNotNoticeTheTracer(t *testing.T) {
	startSubject := buildSubject(t)
	if !canProtect() {
		t.Skip("this kernel has no asynchronous write protection")
	}
	trace := func(s *subject) {
		s.Helper()
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", s.pid))
		tracer := newTracer(s.T)
		file := tracer.Userfaultfds(s.Context(), []int{s.pid})[s.pid]
		if file == nil || !tracer.Settle(s.Context(), []int{s.pid}) {
			s.Error("tracing failed")
			s.expect() // shows why the subject has exited
		}
		file.Close()
		after, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", s.pid))
		if children := s.proc(fmt.Sprintf("task/%d/children", s.pid)); children != "" || !slices.Equal(files, after) {
			s.Errorf("it has the children %q and the descriptors %v", children, after)
		}
	}
	for name, test := range map[string]func(s *subject){
		"seccomp and descriptor limit": func(s *subject) { s.do("confine"); trace(s) },
		"epoll_pwait":                  func(s *subject) { s.do("epoll"); s.asleep(); trace(s); trace(s); s.do("") },
		"sleep":                        func(s *subject) { s.do("sleep"); trace(s); s.expect() },
		"stopped": func(s *subject) {
			stopped := func(s *subject) bool { return strings.Contains(s.proc("stat"), ") T ") }
			must(s.T, unix.Kill(s.pid, unix.SIGSTOP))
			until(s.T, stopped, s)
			trace(s)
			until(s.T, stopped, s)
			must(s.T, unix.Kill(s.pid, unix.SIGCONT))
		},
		"signals while it runs": func(s *subject) {
			s.do("spin")
			const realTime = 34 // SIGRTMIN of glibc
			for range 4 {
				sent := make(chan struct{})
				go func() {
					defer close(sent)
					for range 50 {
						_ = unix.Kill(s.pid, realTime) // the subject counts them
						time.Sleep(500 * time.Microsecond)
					}
				}()
				trace(s)
				<-sent
			}
			s.expect()
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := startSubject(t)
			test(s)
			s.do("write")
		})
	}
}

// A round must not extend a stack that has shrunk since the scan, and must not copy pages that are shared since a fork.
func TestRoundsChangeNoMappings(t *testing.T) {
	s := buildSubject(t)(t)
	read := NewReader(newTracer(t))
	defer read.Close()
	s.do("stack")
	s.do("fork")
	must(t, read.Round(t.Context(), []int{s.pid}, func(_ Space, first uint64, _ []byte) error {
		if first*PageSize == 0x200000000 {
			s.do("trim")
		}
		return nil
	}))
	if maps := s.proc("maps"); !strings.Contains(maps, "300100000-") {
		t.Errorf("the stack has grown:\n%s", maps)
	}
	var shared int
	_, rest, _ := strings.Cut(s.proc("smaps_rollup"), "Shared_Dirty:")
	if _, err := fmt.Sscan(rest, &shared); err != nil || shared < 14<<10 {
		t.Errorf("%d KiB are still shared: %v", shared, err)
	}
}

// BenchmarkFirstRound measures reading and hashing, without the network.
func BenchmarkFirstRound(b *testing.B) {
	area, err := unix.Mmap(-1, 0, 256<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = unix.Munmap(area) }()
	for i := 0; i < len(area); i += PageSize {
		binary.NativeEndian.PutUint64(area[i:], uint64(i+1))
	}
	b.SetBytes(int64(len(area)))
	for b.Loop() {
		send := NewSender()
		send.SendParts()
		send.Begin(io.Discard, false)
		err := NewReader(nil).Round(b.Context(), []int{os.Getpid()},
			func(space Space, first uint64, data []byte) error {
				return send.Pages(space, first, data, 0)
			})
		if err != nil {
			b.Fatal(err)
		}
	}
}
