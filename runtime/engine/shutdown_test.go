package engine

import (
	"reflect"
	"testing"

	"golang.org/x/sys/unix"
)

func TestRequestFor(t *testing.T) {
	zero := request{command: []string{"init", "0"}}
	for _, c := range []struct {
		executable, name string
		want             request
	}{
		{"/usr/lib/systemd/systemd", "systemd", request{signal: 37}},
		{"/lib/systemd/systemd (deleted)", "systemd", request{signal: 37}},
		{"/bin/busybox", "init", request{signal: unix.SIGUSR2}},
		{"/usr/bin/busybox.static", "init", request{signal: unix.SIGUSR2}},
		{"/bin/busybox", "sh", request{signal: unix.SIGTERM}},
		{"/sbin/init", "init", zero},
		{"/usr/sbin/init (deleted)", "init", zero},
		{"/usr/bin/runit", "runit", zero},
		{"/sbin/openrc-init", "init", request{signal: unix.SIGTERM}},
		{"/usr/sbin/nginx", "nginx", request{signal: unix.SIGTERM}},
		{"", "", request{signal: unix.SIGTERM}},
	} {
		if got := requestFor(c.executable, c.name); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s, running as %q, is asked by %+v, want %+v", c.executable, c.name, got, c.want)
		}
	}
}
