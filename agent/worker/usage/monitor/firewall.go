package monitor

import (
	"cmp"
	"net/http"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func (ut *UsageTracker) handleFirewallDrops(r *http.Request) (any, error) {
	c, err := ut.Store.Find(r.Context(), r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	s := ut.Store.State()
	nics, err := spec.NICs(s, c)
	if err != nil {
		return nil, err
	}
	denied, err := ut.Reader.Stats.Denials(c.ID, nics)
	if err != nil {
		return nil, err
	}
	rules, origins := spec.Denials(s, c)
	return describeDenials(denied, rules, origins), nil
}

// describeDenials attributes what the runtime has dropped to the rules that users have written.
func describeDenials(
	denied runtime.Denials, rules []cluster.RuleOrigin, origins map[runtime.FirewallRule]int,
) api.FirewallDrops {
	out := api.FirewallDrops{Rules: []api.RuleDrops{}, Log: []api.Attempt{}}
	for _, r := range rules {
		out.Rules = append(out.Rules, api.RuleDrops{RuleOrigin: r})
	}
	for rule, at := range origins {
		out.Rules[at].Packets += denied.Packets[rule]
	}
	names := map[byte]string{
		unix.IPPROTO_TCP: "tcp", unix.IPPROTO_UDP: "udp", unix.IPPROTO_ICMP: "icmp", unix.IPPROTO_ICMPV6: "icmp",
	}
	for _, d := range denied.Log {
		a := api.Attempt{
			At: d.At.UTC().Truncate(time.Millisecond), Out: d.Out,
			Proto:  cmp.Or(names[d.Proto], strconv.Itoa(int(d.Proto))),
			Source: d.From.Addr().String(), Destination: d.To.Addr().String(),
		}
		if d.Proto == unix.IPPROTO_TCP || d.Proto == unix.IPPROTO_UDP {
			a.Source = d.From.String()
			a.Destination = d.To.String()
		}
		if at, known := origins[d.Rule]; known {
			a.Rule = &rules[at]
		}
		out.Log = append(out.Log, a)
	}
	return out
}
