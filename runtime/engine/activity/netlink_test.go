package activity

import (
	"runtime"
	"testing"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestOwnRules(t *testing.T) {
	testenv.NeedRoot(t)
	runtime.LockOSThread() // the thread ends with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	expect := func(wantFilters, wantRedirects bool) {
		t.Helper()
		filters, redirects, err := OwnRules(unix.Gettid())
		if err != nil || filters != wantFilters || redirects != wantRedirects {
			t.Errorf("got %t, %t, %v", filters, redirects, err)
		}
	}
	expect(false, false)

	var conn nftables.Conn
	table := conn.AddTable(&nftables.Table{Name: "own", Family: nftables.TableFamilyIPv4})
	for _, kind := range []nftables.ChainType{nftables.ChainTypeFilter, nftables.ChainTypeNAT} {
		conn.AddChain(&nftables.Chain{
			Name: string(kind), Table: table, Type: kind,
			Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityFilter,
		})
		if err := conn.Flush(); err != nil {
			t.Fatal(err)
		}
		expect(true, kind == nftables.ChainTypeNAT)
	}
}
