package kerneltest

import (
	"errors"
	"fmt"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// addTables adds each nftables table with its chains, rules and elements.
func (o Objects) addTables() error {
	c, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return err
	}
	defer c.CloseLasting()
	tables, err := c.ListTables()
	for _, t := range tables {
		o["table "+tableName(t)] = Changes{
			"delete": transaction(func(c *nftables.Conn) { c.DelTable(t) }),
			"flush":  transaction(func(c *nftables.Conn) { c.FlushTable(t) }),
		}
		err = errors.Join(err, o.addElements(c, t))
	}
	chains, listErr := c.ListChains()
	for _, chain := range chains {
		o.addChain(chain)
	}
	return errors.Join(err, listErr, o.addRules())
}

func tableName(t *nftables.Table) string { return fmt.Sprintf("%s/%d", t.Name, t.Family) }

func (o Objects) addChain(chain *nftables.Chain) {
	name := tableName(chain.Table) + " " + chain.Name
	drop := []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}}
	o["chain "+name] = Changes{"block": transaction(func(c *nftables.Conn) {
		c.InsertRule(&nftables.Rule{Table: chain.Table, Chain: chain, Exprs: drop})
	})}
	if chain.Policy != nil {
		opposite := 1 - *chain.Policy
		o[fmt.Sprintf("policy %s %d", name, *chain.Policy)] = Changes{"invert": transaction(func(c *nftables.Conn) {
			c.AddChain(&nftables.Chain{Table: chain.Table, Name: chain.Name, Policy: &opposite})
		})}
	}
}

// addRules reads the text of nft, because google/nftables fails to decode some expressions.
func (o Objects) addRules() error {
	out, err := output("nft --handle --stateless --terse list ruleset")
	var table, chain string
	position := 0
	for line := range strings.Lines(out) {
		text, handle, hasHandle := strings.Cut(strings.TrimSpace(line), " # handle ")
		words := strings.Fields(text)
		switch {
		case !hasHandle:
		case words[0] == "table":
			table = words[1] + " " + words[2]
		case strings.HasSuffix(text, "{"):
			chain = table + " " + words[1]
			position = 0
		default:
			position++
			name := fmt.Sprintf("nftrule %s #%d: %s", chain, position, text)
			o[name] = Changes{"delete": command("nft delete rule %s handle %s", chain, handle)}
		}
	}
	return err
}

func (o Objects) addElements(c *nftables.Conn, t *nftables.Table) error {
	sets, err := c.GetSets(t)
	for _, set := range sets {
		filledByPackets := set.Dynamic || set.HasTimeout
		if set.Anonymous || filledByPackets {
			continue
		}
		elements, listErr := c.GetSetElements(set)
		err = errors.Join(err, listErr)
		for _, e := range elements {
			remove := func(c *nftables.Conn) { // it fails only for an anonymous set
				_ = c.SetDeleteElements(set, []nftables.SetElement{{Key: e.Key, KeyEnd: e.KeyEnd}})
			}
			if set.Interval { // one end cannot be deleted alone
				remove = func(c *nftables.Conn) { c.FlushSet(set) }
			}
			name := fmt.Sprintf("element %s %s %x %x", tableName(t), set.Name, e.Key, e.Val)
			o[name] = Changes{"delete": transaction(remove)}
		}
	}
	return err
}

func transaction(write func(*nftables.Conn)) func() error {
	return func() error {
		c, err := nftables.New()
		if err != nil {
			return err
		}
		write(c)
		return c.Flush()
	}
}
