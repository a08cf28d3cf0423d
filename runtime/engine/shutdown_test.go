package engine

import (
	"reflect"
	"testing"

	"golang.org/x/sys/unix"
)

func TestRequestFor(t *testing.T) {
	zero := shutdownRequest{command: []string{"init", "0"}}
	for _, c := range []struct {
		executable, name string
		want             shutdownRequest
	}{
		{"/usr/lib/systemd/systemd", "systemd", shutdownRequest{signal: 37}},
		{"/lib/systemd/systemd (deleted)", "systemd", shutdownRequest{signal: 37}},
		{"/bin/busybox", "init", shutdownRequest{signal: unix.SIGUSR2}},
		{"/usr/bin/busybox.static", "init", shutdownRequest{signal: unix.SIGUSR2}},
		{"/bin/busybox", "sh", shutdownRequest{signal: unix.SIGTERM}},
		{"/sbin/init", "init", zero},
		{"/usr/sbin/init (deleted)", "init", zero},
		{"/usr/bin/runit", "runit", zero},
		{"/sbin/openrc-init", "init", shutdownRequest{signal: unix.SIGTERM}},
		{"/usr/sbin/nginx", "nginx", shutdownRequest{signal: unix.SIGTERM}},
		{"", "", shutdownRequest{signal: unix.SIGTERM}},
	} {
		if got := requestFor(c.executable, c.name); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s, running as %q, is asked by %+v, want %+v", c.executable, c.name, got, c.want)
		}
	}
}
