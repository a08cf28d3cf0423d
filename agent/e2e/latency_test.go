package e2e

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// delayLink delays each frame between a host and the LAN by d, in both directions. The host's port moves to a bridge of
// its own, and this process copies the frames between a tap interface there and one on the LAN. That needs no netem.
func (k *kit) delayLink(host string, d time.Duration) {
	k.t.Helper()
	var ends [2]*os.File
	err := k.lab.OnLAN(func() error {
		port, err := netlink.LinkByName(host)
		if err != nil {
			return err
		}
		own := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: host + "-br", Flags: net.FlagUp}}
		if err := netlink.LinkAdd(own); err != nil {
			return err
		}
		for i, bridge := range []int{own.Index, port.Attrs().MasterIndex} {
			tap := &netlink.Tuntap{
				LinkAttrs: netlink.LinkAttrs{Name: fmt.Sprint(host, "-tap", i)}, Mode: netlink.TUNTAP_MODE_TAP,
				Flags: netlink.TUNTAP_NO_PI, Queues: 1, NonPersist: true,
			}
			if err := netlink.LinkAdd(tap); err != nil {
				return err
			}
			ends[i] = tap.Fds[0]
			if err := errors.Join(netlink.LinkSetTxQLen(tap, delayedFrames), netlink.LinkSetMasterByIndex(tap, bridge),
				netlink.LinkSetUp(tap)); err != nil {
				return err
			}
		}
		return netlink.LinkSetMaster(port, own)
	})
	if err != nil {
		k.t.Fatal(err)
	}
	var lines sync.WaitGroup
	lines.Go(func() { delayFrames(ends[0], ends[1], d) })
	lines.Go(func() { delayFrames(ends[1], ends[0], d) })
	k.t.Cleanup(func() {
		ends[0].Close()
		ends[1].Close()
		lines.Wait()
	})
}

// delayedFrames is the number of frames that a delayed link holds in one direction.
const delayedFrames = 1 << 14

// delayFrames copies each frame after d, until from is closed.
func delayFrames(from, to *os.File, d time.Duration) {
	type frame struct {
		data []byte
		due  time.Time
	}
	line := make(chan frame, delayedFrames)
	go func() {
		defer close(line)
		for {
			data := make([]byte, 2048)
			n, err := from.Read(data)
			if err != nil {
				return
			}
			line <- frame{data[:n], time.Now().Add(d)}
		}
	}()
	for f := range line {
		time.Sleep(time.Until(f.due))
		_, _ = to.Write(f.data) // a link may lose frames
	}
}

// A frame needs 30 ms from any host to any other, so a round trip takes 60 ms. A highly available container migrates
// three times under an open connection.
func TestHADistantHostsKeepLeaderAndLeases(t *testing.T) {
	testenv.NeedLong(t)
	runAlone(t)
	const distance = 30 * time.Millisecond
	h := newHALab(t, "distant", 3, "busybox")
	h.waitFor("three voters", recoveryTimeout, func() error {
		for _, host := range h.status().Hosts {
			if !host.Voter {
				return fmt.Errorf("%s does not vote", host.Name)
			}
		}
		return nil
	})
	logged := func(text string) (count int) {
		for _, host := range h.lab.Hosts() {
			log, err := os.ReadFile(h.lab.Log(host))
			h.must(err)
			count += strings.Count(string(log), text)
		}
		return count
	}
	const election = "entering candidate state"
	leader, elections := h.leader(), logged(election)
	if elections == 0 {
		t.Fatal("the log does not show elections")
	}
	for _, host := range h.lab.Hosts() {
		h.delayLink(host, distance/2)
	}
	other, _, _ := strings.Cut(h.host("host2").Address, ":")
	out, _ := h.on("host1", "busybox ping -c 3 "+other)
	var shortest float64
	_, times, _ := strings.Cut(out, " = ")
	if _, err := fmt.Sscanf(times, "%f/", &shortest); err != nil || shortest < 2*float64(distance.Milliseconds()) {
		t.Fatalf("the frames are not delayed: %s", out)
	}

	client := h.countEvery(address(h.ct)+":"+port, 10*time.Millisecond)
	for range h.lab.Hosts() {
		h.hold(longerThanALease)
		r := h.migrate(h.ct.Name, h.third(), "--mode", cluster.ModeLive)
		t.Logf("%s -> %s: downtime %.0f ms, total %.0f ms", r.From, r.To, r.DowntimeMS, r.TotalMS)
		client.waitForProgress()
		h.waitProtected()
	}
	client.stop()
	if now := h.leader(); now != leader || logged(election) != elections {
		t.Errorf("%s led and %s leads, after %d elections", leader, now, logged(election)-elections)
	}
	if fences := logged("fenced a container"); fences > 0 {
		t.Errorf("leases have expired %d times", fences)
	}
	for _, host := range vzJSON[[]api.Host](h.kit, "host", "ls") {
		if !host.Healthy {
			t.Errorf("%s is not healthy: %s", host.Name, host.Unhealthy)
		}
	}
}
