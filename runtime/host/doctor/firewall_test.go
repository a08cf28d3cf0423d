package doctor

import (
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The test also applies the remedy and checks that the warning disappears.
func TestDroppingFirewall(t *testing.T) {
	testenv.NeedRoot(t)
	runtime.LockOSThread() // and never unlocked: the thread ends with its network
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	nft := func(rules string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "sh", "-c", rules)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v, %s", rules, err, out)
		}
	}
	find := func(bridge string, want ...string) {
		t.Helper()
		if got, err := droppingChains(bridge); err != nil || !slices.Equal(got, want) {
			t.Errorf("%v, %v", got, err)
		}
	}
	find("br0")
	nft(`nft 'table ip filter { chain FORWARD { type filter hook forward priority 0; policy drop; iifname "docker0" accept; }; chain INPUT { type filter hook input priority 0; policy drop; }; }
		table inet open { chain forward { type filter hook forward priority 0; policy accept; }; }
		table bridge other { chain forward { type filter hook forward priority 0; policy drop; }; }'`)
	find("br0", "ip filter FORWARD")
	for _, f := range firewalls(Config{Bridge: "br0"}, Facts{DroppingChains: []string{"ip filter FORWARD"}}) {
		nft(f.Remedy)
	}
	find("br0")
	out, err := exec.CommandContext(t.Context(), "nft", "list", "table", "ip", "filter").Output()
	if err != nil || strings.Count(string(out), `"br0" accept`) != 2 ||
		strings.Count(string(out), `"vz*" accept`) != 2 {
		t.Errorf("%v, %s", err, out)
	}
}
