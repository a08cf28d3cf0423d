package filter

import (
	"fmt"
	"io"
	"net"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// countRules puts a counter before each rule, and at the start of each base chain. The result reads how many base
// chains and rules the packets have passed since.
func (m *machine) countRules() (passed func() (hooks, rules int)) {
	var table, chain, forRules, forHooks string
	for line := range strings.Lines(m.run("nft --handle list ruleset", "")) {
		words := strings.Fields(line)
		switch {
		case strings.HasPrefix(line, "table "):
			table = words[1] + " " + words[2]
		case strings.HasPrefix(line, "\tchain "):
			chain = table + " " + words[1]
		case strings.Contains(line, " hook "):
			forHooks += fmt.Sprintln("insert rule", chain, "counter comment hooks")
		case strings.HasPrefix(line, "\t\t") && strings.Contains(line, "# handle"):
			forRules += fmt.Sprintln("insert rule", chain, "handle", words[len(words)-1], "counter comment rules")
		}
	}
	m.run("nft -f -", "%s", forRules+forHooks)
	return func() (hooks, rules int) {
		sums := map[string]int{}
		counter := regexp.MustCompile(`packets (\d+) bytes \d+ comment "(\w+)"`)
		for _, found := range counter.FindAllStringSubmatch(m.run("nft list ruleset", ""), -1) {
			packets, _ := strconv.Atoi(found[1])
			sums[found[2]] += packets
		}
		return sums["hooks"], sums["rules"]
	}
}

// The limits are for a request and its answer together, on the container's host. Its uplink is no bridge port here.
func TestEstablishedConnectionsPassFewRules(t *testing.T) {
	for _, tc := range []struct {
		name                       string
		version, way, hooks, rules int
		firewall                   *runtime.Firewall
	}{
		{name: "IPv4", way: 1, hooks: 13, rules: 26},
		{name: "IPv6", version: 1, way: 1, hooks: 13, rules: 32},
		{name: "firewall", way: 1, hooks: 13, rules: 28, firewall: &runtime.Firewall{DenyOut: true}},
		{name: "through another host", way: 2, hooks: 14, rules: 35},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			c := clientTest{t: t, version: tc.version}
			c.overlay = newOverlay(t, func(h *Host) { h.Transit = [2]bool{true, true} })
			h := c.hosts[1]
			c.nics[0].Firewall = tc.firewall
			h.do(func() error { return h.rules.SetPorts(101, c.nics) })
			h.do(h.rules.LimitConntrack)
			c.container.do(func() (err error) { c.tcp, err = net.ListenTCP("tcp", &net.TCPAddr{Port: 80}); return err })
			defer c.tcp.Close()
			conn := c.open(tc.way, 2000)
			c.talk(conn)

			const exchanges = 500 // so many that other packets do not count
			passed := h.countRules()
			data := make([]byte, 200)
			for range exchanges {
				for _, ends := range [][2]net.Conn{{conn.client, conn.server}, {conn.server, conn.client}} {
					_, err := ends[0].Write(data)
					must(t, err, ends[1].SetDeadline(time.Now().Add(patience)))
					_, err = io.ReadFull(ends[1], data)
					must(t, err)
				}
			}
			hooks, rules := passed()
			hooks /= exchanges
			rules /= exchanges
			t.Logf("%d base chains and %d rules", hooks, rules)
			if rules == 0 || hooks > tc.hooks || rules > tc.rules {
				t.Errorf("want at most %d base chains and %d rules", tc.hooks, tc.rules)
			}
		})
	}
}
