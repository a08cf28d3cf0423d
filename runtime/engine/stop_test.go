package engine_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// This test stops containers whose PID 1 is not an init, and one whose init is stopped by a command, as sysvinit is.
// Both record the request, and neither waits for the timeout.
func TestStopRequestReachesPID1(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run(`mkdir -p /opt /usr/local/sbin && cp /bin/busybox /opt/init
		printf '#!/bin/sh\necho "$@" > /root/asked; poweroff\n' > /usr/local/sbin/init && chmod +x /usr/local/sbin/init`)
	must(t, h.Lifecycle.Stop(t.Context(), 101, time.Minute))

	for _, c := range []struct {
		init       []string
		name, want string
	}{
		{[]string{"/opt/init"}, "init", "0"},
		{
			[]string{
				"/bin/sh", "-c",
				"trap 'echo TERM > /root/asked; exit' TERM; echo app > /proc/1/comm; while :; " +
					"do sleep 3600 & wait $!; done",
			}, "app", "TERM",
		},
	} {
		s.Init = c.init
		must(t, h.Lifecycle.Start(t.Context(), s))
		h.eventually("PID 1 being "+c.name, func() bool { return h.run("cat /proc/1/comm") == c.name })
		began := time.Now()
		must(t, h.Lifecycle.Stop(t.Context(), 101, time.Minute))
		if asked, err := os.ReadFile(filepath.Join(h.layer(), "root/asked")); err != nil ||
			strings.TrimSpace(string(asked)) != c.want {
			t.Errorf("%q was asked with %q, %v", c.init, asked, err)
		}
		if took := time.Since(began); took > 30*time.Second {
			t.Errorf("%q was not waited for but killed, after %v", c.init, took)
		}
	}
}
