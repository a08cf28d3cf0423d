package engine_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// AppArmor finds a profile by the path that a program has in its container, so the profiles of the host apply there.
// Debian 13 has one for a hundred programs, most of them with the flag unconfined.
func TestAppArmorProfilesAreKept(t *testing.T) {
	h, s := newHost(t)
	if _, err := os.Stat(securityFS + "/apparmor"); err != nil {
		t.Skip("this machine has no AppArmor")
	}
	const profiles = `
		profile vztest-enforced /vztest/enforced/sleep { file, signal, ptrace, unix, deny /etc/** w, }
		profile vztest-named /vztest/named/sleep flags=(unconfined) {}`
	parser := func(action string) {
		cmd := exec.Command("apparmor_parser", "--skip-cache", action)
		cmd.Stdin = strings.NewReader(profiles)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	parser("--replace")
	defer parser("--remove")

	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run(`for kind in enforced named; do
			mkdir -p /vztest/$kind && cp /bin/busybox /vztest/$kind/sleep
			setsid /vztest/$kind/sleep 9999 </dev/null >/dev/null 2>&1 &
			echo $! >>/pids
		done`)
	labels := func() string { return h.run("for pid in $(cat /pids); do cat /proc/$pid/attr/current; done") }
	const want = "vztest-enforced (enforce)\nvztest-named (unconfined)"
	h.eventually("the profiles apply", func() bool { return labels() == want })

	must(t, h.Suspender.Suspend(t.Context(), s))
	must(t, h.Lifecycle.Start(t.Context(), s))
	if got := labels(); got != want {
		t.Errorf("after a restore the profiles are %q", got)
	}
}
