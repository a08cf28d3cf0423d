package floating

import (
	"errors"
	"net/netip"
	"os"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestFixtureRecords(t *testing.T) {
	open := func(t *testing.T, dir string) (claims *records[claim], takeovers *records[uint64]) {
		claims, takeovers = new(records[claim]), new(records[uint64])
		if err := errors.Join(claims.open(dir+"/floating.json", "epoch/boot"),
			takeovers.open(dir+"/floating-takeovers.json", "epoch")); err != nil {
			t.Fatal(err)
		}
		return claims, takeovers
	}
	formattest.Fixture(t, "floating", func(dir string) {
		claims, takeovers := open(t, dir)
		held := claim{Term: 2, Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.50")}, Standby: "host2"}
		if err := errors.Join(claims.put("inner", &held), takeovers.put("outer", new(uint64(3)))); err != nil {
			t.Fatal(err)
		}
	}, func(t *testing.T, dir string) any {
		claims, takeovers := open(t, dir)
		return []any{claims.all, takeovers.all}
	})
}

func TestDamagedRecordsAreRepaired(t *testing.T) {
	path := t.TempDir() + "/floating-takeovers.json"
	var takeovers records[uint64]
	testenv.Must(t, takeovers.open(path, "epoch"), takeovers.put("inner", new(uint64(3))))
	for _, damage := range []func(string) error{os.Remove, func(path string) error { return os.Truncate(path, 5) }} {
		testenv.Must(t, damage(path), takeovers.open(path, "epoch"))
		if term := takeovers.get("inner"); term != 3 {
			t.Errorf("got term %d", term)
		}
	}
}
