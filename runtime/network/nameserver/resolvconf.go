package nameserver

import (
	"net/netip"
	"os"
	"strconv"
	"strings"
	"time"
)

const hostResolvConf = "/etc/resolv.conf"

// Values from resolv.conf(5).
const (
	maxServers        = 3
	defaultTimeout    = 5 * time.Second
	maxTimeoutSeconds = 30
)

// settings are the parts of resolv.conf that say where and how a query is sent.
type settings struct {
	servers []netip.Addr
	timeout time.Duration
	onlyTCP bool
}

// HostServers returns the name servers that the host uses now.
func HostServers() []netip.Addr { return readSettings(hostResolvConf).servers }

func readSettings(file string) settings {
	text, _ := os.ReadFile(file) // glibc also treats a missing file like an empty one
	return parseSettings(string(text))
}

func parseSettings(text string) settings {
	s := settings{timeout: defaultTimeout}
	for line := range strings.Lines(text) {
		if comment := strings.IndexAny(line, "#;"); comment >= 0 {
			line = line[:comment]
		}
		fields := strings.Fields(line)
		if len(fields) < 2 {
			continue
		}

		switch fields[0] {
		case "nameserver":
			s.addServer(fields[1])
		case "options":
			s.setOptions(fields[1:])
		}
	}

	if len(s.servers) == 0 {
		s.addServer("127.0.0.1")
	}
	s.servers = s.servers[:min(len(s.servers), maxServers)]
	return s
}

func (s *settings) addServer(text string) {
	if a, err := netip.ParseAddr(text); err == nil {
		s.servers = append(s.servers, a.Unmap())
	}
}

func (s *settings) setOptions(options []string) {
	for _, option := range options {
		switch name, value, _ := strings.Cut(option, ":"); name {
		case "use-vc":
			s.onlyTCP = true
		case "timeout":
			seconds, _ := strconv.Atoi(value)
			s.timeout = time.Duration(min(max(seconds, 1), maxTimeoutSeconds)) * time.Second
		}
	}
}
