package neighbors

import (
	"bufio"
	"os/exec"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// holder starts a process whose own network namespace has 40 entries of each IP version.
func holder(t *testing.T) int {
	t.Helper()
	const script = `ip link add v0 type veth peer name v1
		for i in $(seq 40); do
			echo neigh add 192.0.2.$i dev v0 lladdr 2:0:0:0:0:1
			echo neigh add 2001:db8::$i dev v0 lladdr 2:0:0:0:0:1
		done | ip -batch -
		echo ready; exec cat`
	cmd := exec.CommandContext(t.Context(), "unshare", "--net", "sh", "-ec", script)
	_, _ = cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	return cmd.Process.Pid
}

func TestEntriesAreCounted(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "unshare", "ip")
	const exited = 1 << 22
	first := holder(t)
	pids := []int{first, exited, first, holder(t)}
	for limit, want := range map[int]int{1000: 160, 100: 100, 1: 1} {
		if got := Count(pids, limit); got != want {
			t.Errorf("up to %d, it counts %d entries, want %d", limit, got, want)
		}
	}
	if total := Total(); total < 160 {
		t.Errorf("the host has %d entries", total)
	}
}
