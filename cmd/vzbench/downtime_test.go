package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// A second sender keeps sending while the subject is down. It must not shorten the measured downtime.
func TestSecondSenderFillsNoGap(t *testing.T) {
	const subjectAddress, downtime = "127.0.0.2", 3 * time.Second // longer than any stall of a busy machine
	var o options
	if err := o.installPrograms(t.Context(), t.TempDir()); err != nil {
		t.Fatal(err)
	}
	for second, wantErr := range map[string]bool{"127.0.0.3": false, subjectAddress: true} {
		t.Run(second, func(t *testing.T) {
			t.Parallel()
			ctx, port := t.Context(), freePort(t)
			stamps := readRecords(ctx, func(out io.Writer) error {
				cmd := exec.CommandContext(ctx, o.load, "receive", strconv.Itoa(port), subjectAddress)
				cmd.Stdout = out
				return fmt.Errorf("the receiver ended: %w", cmd.Run())
			})
			var frozen sync.Mutex
			sendStamps(t, subjectAddress, port, &frozen)
			sendStamps(t, second, port, new(sync.Mutex))
			if err := stamps.waitFor(ctx, "stamps", 0); err != nil {
				t.Fatal(err)
			}
			gap, err := observeDowntime(ctx, stamps, func(context.Context) (float64, error) {
				frozen.Lock()
				defer frozen.Unlock()
				time.Sleep(downtime)
				return ms(downtime), nil
			})
			if wantErr && (err == nil || !strings.Contains(err.Error(), "another sender")) {
				t.Errorf("a sender with the subject's address gave %v ms and the error %v", gap, err)
			}
			if !wantErr && (err != nil || gap < ms(downtime)/2) {
				t.Errorf("a sender with another address gave %v ms and the error %v", gap, err)
			}
		})
	}
}

func freePort(t *testing.T) int {
	syscall.ForkLock.RLock() // a child of another test would keep the port until its exec
	defer syscall.ForkLock.RUnlock()
	conn, err := net.ListenUDP("udp4", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).Port
}

// sendStamps sends from a loopback address until the test ends, except while frozen is locked.
func sendStamps(t *testing.T, from string, port int, frozen *sync.Mutex) {
	conn, err := net.DialUDP("udp4", &net.UDPAddr{IP: net.ParseIP(from)},
		&net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port})
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		defer conn.Close()
		for ; t.Context().Err() == nil; time.Sleep(2 * time.Millisecond) {
			frozen.Lock()
			_, _ = conn.Write(make([]byte, 8)) // fails until the receiver listens
			frozen.Unlock()
		}
	}()
}
