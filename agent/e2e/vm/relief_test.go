package vm

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Two containers outgrow a host with cgroup v2. While both are pinned, memory.high holds them back. Then one migrates.
// Nothing is killed, no request fails, and all limits are as before in the end.
func TestReliefWithCgroupV2(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	const offered = 256 << 20
	host := vzJSON[[]api.Host](k, "host", "ls")[0]
	k.vzAfterTest("settings", "set", "--ram-percent", "100")
	k.vzAfterTest("host", "set", "host1", "--reserve-ram", "0")
	k.vz("settings", "set", "--ram-percent", "300")
	k.vz("host", "set", "host1", "--reserve-ram", fmt.Sprint((host.Capacity.RAM-offered)>>20, "M"))
	names := []string{"first", "second"}
	var clients []*counter
	for _, name := range names {
		c := k.run(name, "busybox", "--ram", "200M", "--ram-soft", "190M", "--pin", "host1")
		k.installProgram(name, shared.traffic, "serve :9000 /var/log/counter")
		clients = append(clients, k.count(address(c)+":9000"))
	}
	const soft = "199229440"
	highs := func(host string) string { return k.on(host, "cat /sys/fs/cgroup/vz/[0-9]*/memory.high; true") }
	throttled := func(host string) bool { return strings.TrimSpace(strings.ReplaceAll(highs(host), soft, "")) != "" }

	for _, name := range names {
		k.inside(name, "setsid sh -c 'traffic swell 150 /root/release || echo killed' </dev/null >/root/swell 2>&1 &")
	}
	k.waitFor("a throttle", func() error {
		if !throttled("host1") {
			return fmt.Errorf("memory.high is %s", highs("host1"))
		}
		return nil
	})
	t.Log(k.on("host1", "cd /sys/fs/cgroup/vz; grep . memory.max memory.current */memory.high"))
	k.vz("set", "second", "--pin", "")
	for _, name := range names {
		k.waitFor(name+" has all its memory", func() error {
			out, err := k.try(nil, "cp", name+":/root/swell", "-")
			if strings.Contains(out, "killed\n") {
				t.Fatalf("the process in %s was killed\n%s", name, k.vz("events"))
			}
			if !strings.Contains(out, "full\n") {
				time.Sleep(pollInterval)
				return fmt.Errorf("not yet: %w", err)
			}
			return nil
		})
	}
	if c := vzJSON[api.Container](k, "show", "second"); c.Host != "host2" {
		t.Errorf("second is on %s", c.Host)
	}
	k.waitFor("the end of the throttles", func() error {
		if throttled("host1") || throttled("host2") {
			return fmt.Errorf("memory.high is %s and %s", highs("host1"), highs("host2"))
		}
		return nil
	})
	for _, client := range clients {
		client.waitForProgress()
		client.finish()
	}
	t.Log(k.vz("events", "--type", "migration"), k.vz("events", "--type", "limit"))
}
