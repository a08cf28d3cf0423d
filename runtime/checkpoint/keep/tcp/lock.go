package tcp

import (
	"os"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// passMark marks the segments that a restore delivers in the name of a peer. CRIU uses it for that too.
const passMark = 0xc114

// lock is a table in a network namespace that drops TCP segments.
type lock struct {
	conn  *nftables.Conn
	table *nftables.Table
}

// newLock drops all outgoing TCP segments without passMark.
func newLock(ns *os.File) (*lock, error) {
	conn, err := nftables.New(nftables.AsLasting(), nftables.WithNetNSFd(int(ns.Fd())))
	if err != nil {
		return nil, err
	}
	l := &lock{conn, conn.AddTable(&nftables.Table{Family: nftables.TableFamilyINet, Name: "vzcluster-restore"})}
	chain := conn.AddChain(&nftables.Chain{
		Name: "output", Table: l.table, Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookOutput, Priority: nftables.ChainPriorityFirst,
	})
	conn.AddRule(&nftables.Rule{Table: l.table, Chain: chain, Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{unix.IPPROTO_TCP}},
		&expr.Meta{Key: expr.MetaKeyMARK, Register: 1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: binaryutil.NativeEndian.PutUint32(passMark)},
		&expr.Verdict{Kind: expr.VerdictDrop},
	}})
	return l, conn.Flush()
}

func (l *lock) open() error {
	l.conn.DelTable(l.table)
	return l.conn.Flush()
}

// close runs in the background, because it waits for an RCU grace period after a deletion.
func (l *lock) close() { go func() { _ = l.conn.CloseLasting() }() }
