package session

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// openPTY returns both ends of a pseudo terminal.
func openPTY(t *testing.T) (master, slave *os.File) {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("no pseudo terminals here: %v", err)
	}
	t.Cleanup(func() { master.Close() })
	n, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	slave, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("pseudo terminals cannot be opened here: %v", err)
	}
	t.Cleanup(func() { slave.Close() })
	return master, slave
}

func TestRawTerminal(t *testing.T) {
	master, slave := openPTY(t)
	resize := func(rows, cols uint16) {
		if err := unix.IoctlSetWinsize(int(master.Fd()), unix.TIOCSWINSZ,
			&unix.Winsize{Row: rows, Col: cols}); err != nil {
			t.Fatal(err)
		}
	}
	flags := func() uint32 {
		a, err := unix.IoctlGetTermios(int(slave.Fd()), unix.TCGETS)
		if err != nil {
			t.Fatal(err)
		}
		return a.Lflag
	}
	before := flags()
	resize(30, 100)
	term, err := rawTerminal(slave)
	if err != nil {
		t.Fatal(err)
	}
	if want := (api.Resize{Rows: 30, Cols: 100}); term.size != want {
		t.Errorf("size %+v, want %+v", term.size, want)
	}
	if flags()&unix.ECHO != 0 {
		t.Error("it still echoes")
	}
	resize(31, 101)
	term.signals <- syscall.SIGWINCH
	if got, want := <-term.resized, (api.Resize{Rows: 31, Cols: 101}); got != want {
		t.Errorf("resized to %+v, want %+v", got, want)
	}
	term.close()
	if _, open := <-term.resized; open {
		t.Error("sizes are still told after close")
	}
	if flags() != before {
		t.Error("the terminal is not as it was")
	}
	if _, err := rawTerminal(strings.NewReader("")); err == nil {
		t.Error("a string is no terminal")
	}
}

func TestExecOnATerminal(t *testing.T) {
	for _, c := range []struct {
		line                       string
		pipeIn, pipeOut, tty, read bool
	}{
		{line: "exec web -- bash", tty: true, read: true},
		{line: "exec web -it -- bash", tty: true, read: true},
		{line: "exec -l tier=front -- sh", tty: true, read: true},
		{line: "exec -T web -- bash", read: true},
		{line: "exec web -- bash", pipeOut: true, read: true},
		{line: "exec web -- journalctl", pipeOut: true}, // a pager needs the keyboard
		{line: "exec -i web -- cat", pipeOut: true, read: true},
		{line: "exec web -- cat", pipeIn: true, read: true},
	} {
		master, slave := openPTY(t)
		if _, err := master.WriteString("typed\n"); err != nil {
			t.Fatal(err)
		}
		requests := make(chan api.Exec, 1)
		f := newAgent(t, map[api.Route]any{
			api.RouteContainers: []api.Container{clitest.Web(), clitest.DB()},
			api.RouteExec: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				ws, err := websocket.Accept(w, r, nil)
				if err != nil {
					return
				}
				defer ws.CloseNow()
				var x api.Exec
				_ = wsjson.Read(r.Context(), ws, &x) // a failure shows in x
				requests <- x
				code := 0
				if _, input, _ := ws.Read(r.Context()); strings.Contains(string(input), "typed") {
					code = 1
				}
				_ = ws.Write(r.Context(), websocket.MessageBinary,
					fmt.Appendf([]byte{api.ExecDone}, `{"code":%d}`, code))
				for err == nil {
					_, _, err = ws.Read(r.Context())
				}
			}),
		})
		r := f.RunWith(func(e *command.Env) {
			e.IsTerminal = command.NewEnv(nil, nil, nil).IsTerminal
			if !c.pipeIn {
				e.Stdin = slave
			}
			if !c.pipeOut {
				e.Stdout = slave
			}
		}, "typed\n", strings.Fields(c.line)...)
		if r.Stderr != "" {
			t.Fatalf("%+v: %+v", c, r)
		}
		if x := <-requests; x.TTY != c.tty || (r.Code == 1) != c.read {
			t.Errorf("%+v: sent %+v, and the exit code is %d", c, x, r.Code)
		}
	}
}
