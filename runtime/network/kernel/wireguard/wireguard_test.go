package wireguard

import (
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestOverlayMTU(t *testing.T) {
	for _, c := range []struct {
		local          string
		underlay, want int
	}{
		{"192.0.2.1", 1500, 1370},
		{"192.0.2.1", 9000, 1370},
		{"192.0.2.1", 1460, 1350},
		{"192.0.2.1", 1400, 1290},
		{"2001:db8::1", 1500, 1350},
		{"2001:db8::1", 1400, 1280},
	} {
		if got := OverlayMTU(netip.MustParseAddr(c.local), c.underlay); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestKeyIsKeptAndPrivate(t *testing.T) {
	file := filepath.Join(t.TempDir(), "identity", "key")
	first, err := (&Tunnel{KeyFile: file}).PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	if again, err := (&Tunnel{KeyFile: file}).PublicKey(); err != nil || again != first {
		t.Errorf("the key was %s and is %s, %v", first, again, err)
	}
	private, _ := os.ReadFile(file)
	info, err := os.Stat(file)
	if err != nil || info.Mode().Perm() != 0o600 || strings.Contains(string(private), first) {
		t.Errorf("the file has the public key, or others can read it: %v, %v", info, err)
	}
	if err := os.WriteFile(file, private[:10], 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := (&Tunnel{KeyFile: file}).PublicKey(); err == nil || !strings.Contains(err.Error(), file) {
		t.Errorf("a damaged key: %v", err)
	}
}

func TestPeerChanges(t *testing.T) {
	const kept, moved, removed, added = 1, 2, 3, 4
	address := func(n byte) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, n}) }
	var have []wgtypes.Peer
	for _, n := range []byte{kept, moved, removed} {
		have = append(have, wgtypes.Peer{PublicKey: wgtypes.Key{n}, AllowedIPs: []net.IPNet{*single(address(n))}})
	}
	changes, err := peerChanges(have, []runtime.WireGuardPeer{
		{Key: "damaged", Address: address(9)},
		{Key: wgtypes.Key{kept}.String(), Address: address(kept)},
		{Key: wgtypes.Key{moved}.String(), Address: address(20)},
		{Key: wgtypes.Key{added}.String(), Address: address(added)},
	}, 7947)
	if err == nil || !strings.Contains(err.Error(), "192.0.2.9") {
		t.Errorf("an invalid key: %v", err)
	}
	if len(changes) != 3 || changes[0].Endpoint.String() != "192.0.2.20:7947" || !changes[0].ReplaceAllowedIPs ||
		changes[1].AllowedIPs[0].String() != "192.0.2.4/32" ||
		!changes[2].Remove || changes[2].PublicKey != (wgtypes.Key{removed}) {
		t.Errorf("%+v", changes)
	}
}
