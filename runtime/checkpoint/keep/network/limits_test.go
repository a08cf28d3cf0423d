package network

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestReadersChargeWhatTheyKeep(t *testing.T) {
	testenv.NeedPrograms(t, "ip", "nft")
	const script = `ip link set lo up
		for i in $(seq 200); do echo route add blackhole 10.0.0.$i; done | ip -batch -
		nft "table t { set s { type inet_service; elements = { $(seq -s, 2000) }; }; }"`
	inNewNamespace(t, func() error {
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		const small = 16 << 10
		_, routes := readListings(budget.Of(small, 0))
		elements := new(Firewall).read(budget.Of(small, 0))
		for what, err := range map[string]error{"ip route": routes, "nftables": elements} {
			if !errors.Is(err, budget.ErrExceeded) || !strings.Contains(err.Error(), what) {
				t.Errorf("%s: %v", what, err)
			}
		}
		return errors.Join(new(Layout).Read(nil, nil), SaveFirewall(io.Discard))
	})
}

func TestTruncatedFirewallIsRefused(t *testing.T) {
	inNewNamespace(t, func() error {
		var saved bytes.Buffer
		if err := SaveFirewall(&saved); err != nil {
			return err
		}
		const earlier = `{"Rules":null,"IPSets":null,"Legacy":null,"Tracked":null}`
		for _, image := range []string{saved.String(), earlier} {
			if lost, err := RestoreFirewall(strings.NewReader(image), unix.Gettid()); lost != nil || err != nil {
				t.Errorf("%s: %v, %v", image, lost, err)
			}
			for n := range len(image) - 1 {
				if _, err := RestoreFirewall(strings.NewReader(image[:n]), unix.Gettid()); err == nil {
					t.Errorf("%s was accepted", image[:n])
				}
			}
		}
		return nil
	})
}
