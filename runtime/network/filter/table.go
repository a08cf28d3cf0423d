package filter

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// table is the complete content of an nftables table. A table without chains does not exist.
type table struct {
	chains []chain
	sets   map[string]set
}

// chain is a base chain if it has a hook.
type chain struct {
	name     string
	nat      bool // false: it filters
	hook     *nftables.ChainHook
	priority nftables.ChainPriority
	rules    [][]expr.Any
}

func (ch *chain) add(parts ...[]expr.Any) { ch.rules = append(ch.rules, join(parts...)) }

// natChain returns a base chain that translates addresses.
func natChain(name string, hook *nftables.ChainHook, priority nftables.ChainPriority) chain {
	return chain{name: name, nat: true, hook: hook, priority: priority}
}

// set holds keys. In a set of interface names, each key has a chain to jump to.
type set struct {
	key      nftables.SetDatatype
	value    nftables.SetDatatype // zero: the keys have no values
	timeout  time.Duration        // not zero: rules add the elements, which expire
	elements map[string]string
}

func (s set) in(t *nftables.Table, name string) *nftables.Set {
	if s.key == nftables.TypeIFName {
		return &nftables.Set{Table: t, Name: name, KeyType: s.key, IsMap: true, DataType: nftables.TypeVerdict}
	}
	out := &nftables.Set{Table: t, Name: name, KeyType: s.key, IsMap: s.value.Bytes > 0, DataType: s.value}
	if s.timeout > 0 {
		out.Dynamic = true
		out.HasTimeout = true
		out.Timeout = s.timeout
		out.Size = 1 << 16
	}
	return out
}

// keys returns s without its values.
func (s set) keys() set {
	out := set{key: s.key, elements: map[string]string{}}
	for key := range s.elements {
		out.elements[key] = ""
	}
	return out
}

// without returns the elements that o does not have, in batches that fit into a netlink attribute.
func (s set) without(o set, values bool) [][]nftables.SetElement {
	const batch = 256
	var all []nftables.SetElement
	for key, value := range s.elements {
		if other, has := o.elements[key]; has && other == value {
			continue
		}
		e := nftables.SetElement{Key: []byte(key)}
		if values && s.value.Bytes > 0 {
			e.Val = []byte(value)
		} else if values && value != "" {
			e.VerdictData = &expr.Verdict{Kind: expr.VerdictJump, Chain: value}
		}
		all = append(all, e)
	}
	return slices.Collect(slices.Chunk(all, batch))
}

// tableWriter keeps one table of the kernel equal to a table value. It is not safe for concurrent use.
type tableWriter struct {
	family    nftables.TableFamily
	name      string
	installed *table // nil: unknown
}

// write changes the table in one transaction. If only elements differ, it sends only those. It reports whether it has
// replaced the table.
func (w *tableWriter) write(c *nftables.Conn, want table) (replaced bool, err error) {
	t := &nftables.Table{Family: w.family, Name: w.name}
	was := w.installed
	w.installed = nil
	_, err = c.ListTableOfFamily(w.name, w.family)
	if err != nil && !isAbsent(err) {
		return false, err
	}
	exists := err == nil
	sameKey := func(a, b set) bool { return a.key == b.key }
	known := exists && was != nil
	replaced = !known || !reflect.DeepEqual(was.chains, want.chains) || !maps.EqualFunc(was.sets, want.sets, sameKey)
	err = nil
	if replaced {
		was = &table{}
		if exists {
			c.DelTable(t)
		}
		err = want.create(c, t)
	}
	for name, s := range want.sets {
		for _, gone := range was.sets[name].without(s, false) {
			err = errors.Join(err, c.SetDeleteElements(s.in(t, name), gone))
		}
		for _, added := range s.without(was.sets[name], true) {
			err = errors.Join(err, c.SetAddElements(s.in(t, name), added))
		}
	}
	if err == nil {
		err = c.Flush()
	}
	if err != nil {
		return false, fmt.Errorf("cannot write the nftables table %s: %w", w.name, err)
	}
	w.installed = &want
	return replaced, nil
}

// replace replaces a table of the kernel in one transaction.
func (want table) replace(family nftables.TableFamily, name string) error {
	c, err := nftables.New(nftables.WithSockOptions(largeBuffers))
	if err != nil {
		return err
	}
	_, err = (&tableWriter{family: family, name: name}).write(c, want)
	return err
}

// ipFamily returns the family of a table for IPv4 or for IPv6.
func ipFamily(v6 bool) nftables.TableFamily {
	if v6 {
		return nftables.TableFamilyIPv6
	}
	return nftables.TableFamilyIPv4
}

// elements returns the elements that a set has in the kernel, or none if it does not exist.
func (w *tableWriter) elements(c *nftables.Conn, name string) ([]nftables.SetElement, error) {
	all, err := c.GetSetElements(&nftables.Set{Table: &nftables.Table{Family: w.family, Name: w.name}, Name: name})
	if isAbsent(err) {
		return nil, nil
	}
	return all, err
}

// create adds the table with its rules and empty sets.
func (want table) create(c *nftables.Conn, t *nftables.Table) (err error) {
	if len(want.chains) == 0 {
		return nil
	}
	c.AddTable(t)
	for name, s := range want.sets {
		err = errors.Join(err, c.AddSet(s.in(t, name), nil))
	}
	for _, ch := range want.chains {
		added := &nftables.Chain{Name: ch.name, Table: t}
		if ch.hook != nil {
			added.Type = nftables.ChainTypeFilter
			added.Hooknum = ch.hook
			added.Priority = &ch.priority
		}
		if ch.nat {
			added.Type = nftables.ChainTypeNAT
		}
		c.AddChain(added)
	}
	for _, ch := range want.chains {
		for _, r := range ch.rules {
			err = errors.Join(err, want.checkLookups(r))
			c.AddRule(&nftables.Rule{Table: t, Chain: &nftables.Chain{Name: ch.name, Table: t}, Exprs: r})
		}
	}
	return err
}

// checkLookups refuses a rule that uses a map as a set. Linux 6.1 answers such a rule with EINVAL (nft_lookup_init in
// net/netfilter/nft_lookup.c). Linux 6.12 accepts it, so tests on a newer kernel would not notice.
func (want table) checkLookups(rule []expr.Any) error {
	for _, e := range rule {
		if l, ok := e.(*expr.Lookup); ok && !l.IsDestRegSet && want.sets[l.SetName].in(nil, l.SetName).IsMap {
			return fmt.Errorf("a rule uses the map %s as a set", l.SetName)
		}
	}
	return nil
}

// largeBuffers lets a connection carry a transaction with thousands of rules, and the kernel's replies to them.
func largeBuffers(c *netlink.Conn) error {
	const size = 64 << 20 // bytes; a limit, not an allocation
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Control(func(fd uintptr) { // refused in a user namespace, where the defaults remain
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, size)
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, size)
	})
}
