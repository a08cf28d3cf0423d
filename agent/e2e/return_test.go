package e2e

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// A container that returns to a host transfers only the changes since it left, and all its files are intact.
func TestQuickReturn(t *testing.T) {
	k := sharedLab(t)
	c := k.run("boomerang", "busybox", "--ram", "128M")
	k.inside("boomerang", `mkdir /data && cd /data && for i in $(seq 100); do dd if=/dev/urandom of=f$i bs=64k count=2 2>/dev/null; done
dd if=/dev/urandom of=big bs=1M count=16 2>/dev/null; ln f1 linked; ln -s f2 soft; mkfifo pipe; sync`)
	there := k.otherHost(c.Host)
	first := k.migrate("boomerang", there)
	if !k.hasCachedLayer(c.Host, c.ID) {
		t.Errorf("%s does not report the cached layer", c.Host)
	}
	k.inside("boomerang",
		"cd /data && echo changed >f7 && rm f8 && dd if=/dev/urandom of=big bs=64k seek=30 count=1 conv=notrunc "+
			"2>/dev/null")
	sum := "cd /data && ls -l && cat f* big linked soft | sha256sum"
	before := k.inside("boomerang", sum)
	back := k.migrate("boomerang", c.Host)
	if after := k.inside("boomerang", sum); after != before {
		t.Errorf("the files were\n%s\nand are\n%s", before, after)
	}
	t.Logf("%d bytes there, %d bytes back", first.Bytes, back.Bytes)
	if first.Bytes < 25<<20 || back.Bytes > first.Bytes*15/100 {
		t.Errorf("the first migration sent %d bytes, the return %d", first.Bytes, back.Bytes)
	}
	if k.hasCachedLayer(c.Host, c.ID) {
		t.Errorf("%s still reports the cached layer", c.Host)
	}
}

// The kernel writes to the layer of a systemd container when it is mounted and unmounted. That must not cost much.
func TestQuickReturnWithSystemd(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "returns", 2)
	k.runDebian("returns", "--disk", "1G", "--host", "host1")
	k.inside("returns", "rm -r /usr/share/doc/bash; echo >>/etc/profile; chmod 700 /etc/cron.d")
	const size = 32 << 20 // every migration sends the memory, so the test looks at what a return saves
	k.inside("returns", fmt.Sprintf("head -c %d /dev/urandom >/root/large; sync", size))
	first := k.migrate("returns", "host2")
	for _, to := range []string{"host1", "host2"} {
		if !k.hasCachedLayer(to, k.show("returns").ID) {
			t.Errorf("%s has no cached layer", to)
		}
		if r := k.migrate("returns", to); first.Bytes-r.Bytes < size*85/100 {
			t.Errorf("the first migration sent %d bytes, the return to %s %d", first.Bytes, to, r.Bytes)
		}
	}
}

// hasCachedLayer reports whether a host caches the layer of a container that has left.
func (k *kit) hasCachedLayer(host string, id int) bool {
	k.t.Helper()
	r := k.at(host, nil, "doctor", "-o", "json")
	var all []api.Finding
	if err := json.Unmarshal([]byte(r.stdout), &all); err != nil {
		k.t.Fatalf("%v: %v", err, r)
	}
	i := slices.IndexFunc(all, func(f api.Finding) bool { return f.Name == "cached layers" })
	return i >= 0 && strings.Contains(all[i].Found, strconv.Itoa(id))
}
