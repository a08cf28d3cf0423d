package filter

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// inNewNamespace runs test on a thread in an empty network namespace. It must not call t.Fatal.
func inNewNamespace(t *testing.T, test func() error) {
	t.Helper()
	testenv.NeedRoot(t)
	err := osthread.Run(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		return test()
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestRulesOfAPortAreRemovedCompletely(t *testing.T) {
	testenv.NeedPrograms(t, "nft")
	list := func() string {
		out, err := exec.Command("nft", "list", "ruleset").CombinedOutput()
		return fmt.Sprint(string(out), err)
	}
	inNewNamespace(t, func() error {
		p, port := New(), naming.Port(101, 0)
		err := p.SetHost(Host{})
		before := list()
		nic := runtime.NIC{
			MAC: "02:76:7a:00:00:65", Rates: runtime.Rates{Out: 1 << 20}, Firewall: &runtime.Firewall{DenyIn: true},
		}
		err = errors.Join(err, p.SetPorts(101, []runtime.NIC{nic}))
		if rate, failed := p.OutLimit(port); rate != nic.Rates.Out {
			t.Errorf("the limit is %d: %v", rate, failed)
		}
		err = errors.Join(err, p.SetPorts(101, nil), p.SetPorts(101, nil), p.Forget(101))
		if after := list(); after != before {
			t.Errorf("before:\n%s\nafter:\n%s", before, after)
		}
		return err
	})
}

func TestIntervals(t *testing.T) {
	var all []netip.Prefix
	for _, p := range []string{"10.1.0.0/16", "255.0.0.0/8", "10.0.0.0/8", "fd00::/8", "10.0.0.0/8"} {
		all = append(all, netip.MustParsePrefix(p))
	}
	var got []string
	for _, e := range intervals(all, false) {
		got = append(got, fmt.Sprint(net.IP(e.Key), e.IntervalEnd))
	}
	if want := []string{"10.0.0.0 false", "11.0.0.0 true", "255.0.0.0 false"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
