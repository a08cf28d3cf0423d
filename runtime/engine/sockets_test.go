package engine_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// enterSocketState prepares the network that testdata/sockets.h needs, and enters a state.
func (h *host) enterSocketState(s runtime.Spec, state string) {
	h.Helper()
	testenv.NeedPrograms(h.T, "nsenter", "ip", "nft")
	must(h.T, h.Lifecycle.Start(h.Context(), s))
	scan, err := h.Migration.Scan(s.ID)
	must(h.T, err)
	const script = `ip link add link0 up type veth peer name link1
		ip link set link1 up
		ip address add fe80::1/64 dev link0 nodad
		nft 'add table ip t; add chain ip t c { type filter hook output priority 0; }'
		nft 'add rule ip t c udp dport 7 log group 7'`
	setUp := exec.Command("nsenter", "--net", "--target", strconv.Itoa(scan.Init), "sh", "-ec", script)
	if out, err := setUp.CombinedOutput(); err != nil {
		h.Fatalf("%v: %s", err, out)
	}
	h.run("echo 0 0 >/proc/sys/net/ipv4/ping_group_range")
	if result, err := os.ReadFile(filepath.Join(h.enterState(s, state), "result")); err == nil {
		h.Fatalf("the program has not entered its state: %s", result)
	}
}

func TestStatesOfSocketsAreKept(t *testing.T) {
	testenv.NeedOpenFiles(t, 2048)
	h, s := newHost(t)
	s.Limits.RAM = 256 << 20
	h.enterSocketState(s, "kept-sockets")
	h.checkStateAfterRestores(s)
}

func TestStatesOfSocketsThatWouldBeLostAreRefused(t *testing.T) {
	h, s := newHost(t)
	h.enterSocketState(s, "refused-sockets")
	scan, err := h.Migration.Scan(s.ID)
	must(t, err)
	var found string
	for _, p := range scan.Processes {
		for _, o := range p.Obstacles {
			found += o.What + "\n"
		}
	}
	for words, want := range map[string]int{
		"through a ring": 2, "queue 3 (NFQUEUE)": 1, `table "own"`: 1, "SOF_TIMESTAMPING_OPT_ID": 1, "flow label": 1,
		"TCP_SAVE_SYN": 1, "PACKET_FANOUT": 1, "no longer exists": 1,
		"[eventpoll]": 1, "[timerfd]": 1, "semaphore mode": 1, "/deleted": 1, "packet mode": 1, "not yet received": 5,
	} {
		if got := strings.Count(found, words); got != want {
			t.Errorf("%d obstacles say %q, want %d", got, words, want)
		}
	}
	if t.Failed() {
		t.Log(found)
	}
}

func TestSocketBuffersAreLimitedOnCgroupV1(t *testing.T) {
	if _, err := os.Stat("/sys/fs/cgroup/memory/memory.kmem.tcp.limit_in_bytes"); err != nil {
		t.Skip("the host has cgroup v2")
	}
	h, s := newHost(t)
	read := func(file string) int64 {
		n, err := strconv.ParseInt(h.run("cat /sys/fs/cgroup/memory/memory.kmem.tcp."+file), 10, 64)
		must(t, err)
		return n
	}
	s.Limits.RAM = 32 << 20
	h.enterState(s, "full-queues")
	must(t, h.Suspender.Suspend(t.Context(), s))
	must(t, h.Lifecycle.Start(t.Context(), s))
	if used, limit := read("usage_in_bytes"), read("limit_in_bytes"); used < 8<<20 || limit > s.Limits.RAM {
		t.Errorf("after a restore, %d of %d bytes are used", used, limit)
	}
	h.checkStateAfterRestores(s)

	s.Limits.RAM = 48 << 20
	must(t, h.Updater.Update(s.ID, s.Limits))
	if limit := read("limit_in_bytes"); limit != s.Limits.RAM/2 {
		t.Errorf("after a resize, the limit is %d", limit)
	}
}
