package probe

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/miekg/dns"
)

// resolveLocally asks only the first name server, which is the container's host. A normal lookup would hide a fault of
// that host, because it reads /etc/hosts and tries the other servers.
func resolveLocally(ctx context.Context, name, want string) error {
	config, err := dns.ClientConfigFromFile("/etc/resolv.conf")
	if err != nil {
		return err
	}
	if len(config.Servers) == 0 {
		return errors.New("/etc/resolv.conf has no name server")
	}
	server := net.JoinHostPort(config.Servers[0], config.Port)
	return retry(ctx, func() error { return resolve(server, name, net.ParseIP(want)) })
}

// resolve checks that a server gives the wanted address for a name, over UDP and TCP.
func resolve(server, name string, want net.IP) error {
	kind := dns.TypeAAAA
	if want.To4() != nil {
		kind = dns.TypeA
	}
	isWanted := func(record dns.RR) bool {
		return record.Header().Rrtype == kind && want.Equal(net.ParseIP(dns.Field(record, 1)))
	}
	for _, transport := range []string{"udp", "tcp"} {
		client := dns.Client{Net: transport, Timeout: attemptTimeout}
		answer, _, err := client.Exchange(new(dns.Msg).SetQuestion(dns.Fqdn(name), kind), server)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(answer.Answer, isWanted) {
			return fmt.Errorf("%s answered %s without the address %s", server, dns.RcodeToString[answer.Rcode], want)
		}
	}
	return nil
}
