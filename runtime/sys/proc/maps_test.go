package proc

import (
	"os"
	"testing"
)

func TestSystemdLibrary(t *testing.T) {
	for maps, want := range map[string]string{
		"7f0 r-xp 0 00:1 7 /usr/lib/x86_64-linux-gnu/systemd/libsystemd-core-257.so\n": "257",
		"7f0 r-xp 0 00:1 7 /usr/lib/systemd/libsystemd-core-258.1-1.fc43.so\n":         "258",
		"7f0 r-xp 0 00:1 7 /usr/lib/x86_64-linux-gnu/libsystemd.so.0.40.0\n":           "",
	} {
		got := systemdLibrary.FindStringSubmatch(maps)
		if want == "" && got != nil || want != "" && (got == nil || got[1] != want) {
			t.Errorf("%q is %q, not %q", maps, got, want)
		}
	}
	if SystemdVersion(os.Getpid()) != 0 {
		t.Error("this test is taken for systemd")
	}
}
