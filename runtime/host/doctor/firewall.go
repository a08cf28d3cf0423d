package doctor

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// bridgePrefix starts the names of the bridges that the agent creates.
const bridgePrefix = "vz"

// firewalls reports foreign chains that drop forwarded container traffic. Docker and ufw create such chains, and none
// of our rules can accept a packet that another chain drops.
func firewalls(c Config, f Facts) []Finding {
	if len(f.DroppingChains) == 0 {
		return []Finding{good("firewall", "accepts forwarded traffic")}
	}
	names := []string{bridgePrefix + "*"}
	if !strings.HasPrefix(c.Bridge, bridgePrefix) {
		names = append(names, c.Bridge)
	}
	var all []Finding
	for _, chain := range f.DroppingChains {
		var remedy []string
		for _, name := range names {
			for _, way := range []string{"iifname", "oifname"} {
				remedy = append(remedy, fmt.Sprintf("nft insert rule %s %s '%q' accept", chain, way, name))
			}
		}
		all = append(all, warn("firewall", fmt.Sprintf("chain %q drops forwarded traffic", chain),
			"outbound traffic of containers behind NAT, published ports and routed addresses",
			strings.Join(remedy, " && ")))
	}
	return all
}

// droppingChains lists the forward chains whose policy is drop, as `nft` names them. It skips tables with a rule that
// mentions our bridges, because the administrator has already handled those.
func droppingChains(bridge string) ([]string, error) {
	c, err := nftables.New()
	if err != nil {
		return nil, err
	}
	chains, err := c.ListChains()
	if err != nil {
		return nil, fmt.Errorf("failed to list firewall chains: %w", err)
	}
	families := map[nftables.TableFamily]string{
		nftables.TableFamilyIPv4: "ip", nftables.TableFamilyIPv6: "ip6", nftables.TableFamilyINet: "inet",
	}
	var found []string
	for _, ch := range chains {
		family := families[ch.Table.Family]
		forwards := ch.Hooknum != nil && *ch.Hooknum == *nftables.ChainHookForward
		drops := ch.Policy != nil && *ch.Policy == nftables.ChainPolicyDrop
		if family == "" || !forwards || !drops {
			continue
		}
		known := slices.ContainsFunc(chains, func(other *nftables.Chain) bool {
			return other.Table.Name == ch.Table.Name && other.Table.Family == ch.Table.Family &&
				mentionsBridge(c, other, bridge)
		})
		if !known {
			found = append(found, strings.Join([]string{family, ch.Table.Name, ch.Name}, " "))
		}
	}
	return found, nil
}

// mentionsBridge reports whether a rule of the chain compares against the bridge's name or bridgePrefix.
func mentionsBridge(c *nftables.Conn, ch *nftables.Chain, bridge string) bool {
	rules, err := c.GetRules(ch.Table, ch)
	if err != nil {
		return false
	}
	return slices.ContainsFunc(rules, func(r *nftables.Rule) bool {
		return slices.ContainsFunc(r.Exprs, func(e expr.Any) bool {
			cmp, ok := e.(*expr.Cmp)
			if !ok {
				return false
			}
			name := string(bytes.TrimRight(cmp.Data, "\x00"))
			return strings.HasPrefix(name, bridgePrefix) || name == bridge
		})
	})
}
