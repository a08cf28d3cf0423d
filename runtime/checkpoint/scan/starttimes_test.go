package scan

import (
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

func TestStartTimeLibrary(t *testing.T) {
	for _, c := range []struct {
		file     string
		children bool
		want     string
	}{
		{"/srv/venv/psutil/_psutil_linux.abi3.so", false, "Python's psutil"},
		{"/usr/lib/psutil/_psutil_linux.cpython-311-x86_64-linux-gnu.so (deleted)", false, "Python's psutil"},
		{"/opt/jdk/lib/server/libjvm.so", true, "Java's ProcessHandle"},
		{"/opt/jdk/lib/server/libjvm.so", false, ""},
		{"/usr/bin/python3.13", true, ""},
	} {
		maps := []*proc.Mapping{{Name: c.file}}
		if got := startTimeLibrary(maps, func() bool { return c.children }); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
