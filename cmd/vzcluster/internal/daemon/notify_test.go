package daemon

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// scriptedAgent answers each check with the next value from a channel.
type scriptedAgent struct {
	ready   chan struct{}
	answers chan error
	done    <-chan struct{}
}

func (a scriptedAgent) Ready() <-chan struct{} { return a.ready }

func (a scriptedAgent) Alive(context.Context) error {
	select {
	case err := <-a.answers:
		return err
	case <-a.done:
		return errors.New("the test has ended")
	}
}

func TestWatchdogIsFedOnlyWhileTheAgentIsAlive(t *testing.T) {
	address := &net.UnixAddr{Net: "unixgram", Name: filepath.Join(t.TempDir(), "n")}
	systemd, err := net.ListenUnixgram(address.Net, address)
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	if err := systemd.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	t.Setenv("NOTIFY_SOCKET", address.Name)
	t.Setenv("WATCHDOG_USEC", "6000")
	t.Setenv("WATCHDOG_PID", "")

	n := &notifier{log: slog.New(slog.DiscardHandler)}
	a := scriptedAgent{make(chan struct{}), make(chan error), t.Context().Done()}
	close(a.ready)
	n.follow(t.Context(), a)
	go n.feedWatchdog(t.Context())
	hangs := errors.New("hangs")
	for _, answer := range []error{nil, hangs, hangs, nil, hangs} {
		a.answers <- answer
	}
	n.send("END")

	var got []string
	for buf := make([]byte, 64); len(got) == 0 || got[len(got)-1] != "END"; {
		size, err := systemd.Read(buf)
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, string(buf[:size]))
	}
	if got, want := strings.Join(got, " "), "READY=1 WATCHDOG=1 WATCHDOG=1 END"; got != want {
		t.Errorf("systemd received %q, want %q", got, want)
	}
}
