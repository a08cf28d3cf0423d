package object

import (
	"net/netip"
	"slices"
	"testing"
)

func TestDiffChangesOnlyWhatIsOurs(t *testing.T) {
	entry := func(last byte) Entry { return BridgeEntry{Port: "vzx7", MAC: MAC{5: last}} }
	gateway := func(via string, fallback bool) Entry {
		return Route{To: netip.MustParsePrefix("0.0.0.0/0"), Via: netip.MustParseAddr(via), Fallback: fallback}
	}
	replaced := gateway("192.0.2.2", false)
	have := map[List]*Listing{
		entry(0).List(): NewListing([]Entry{entry(1), entry(2), entry(3)}),
		replaced.List(): NewListing([]Entry{replaced}),
	}
	want := Set{Tolerated: []Entry{entry(2), entry(5)}}
	want.Add(entry(1), entry(4), gateway("192.0.2.1", true), BridgeEntry{Port: "missing"})
	if got := want.Diff(have); !slices.Equal(got, []EntryChange{{New: entry(4)}}) {
		t.Errorf("in a shared list: %v", got)
	}
	want.Owned = []List{entry(0).List()}
	if got := want.Diff(have); !slices.Equal(got, []EntryChange{{Old: entry(3)}, {New: entry(4)}}) {
		t.Errorf("in an owned list: %v", got)
	}
}

func TestUnencryptedInterfaceIsNotConnected(t *testing.T) {
	want := Link{Name: "vzx7", Device: Device{Type: VXLAN, Encrypted: true}, Master: "vzo7"}
	have := Link{Name: "vzx7", Device: Device{Type: VXLAN}}
	if got := Settings(want, &have); got != nil {
		t.Errorf("got %v", got)
	}
}
