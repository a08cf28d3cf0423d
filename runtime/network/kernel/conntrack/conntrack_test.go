package conntrack

import (
	"errors"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const established = 3

// examples returns flows without NAT, with each kind, and with both.
func examples() (all []runtime.Flow) {
	at := netip.MustParseAddrPort
	for _, proto := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
		for _, a := range [][4]string{
			{"10.0.0.2:1", "192.0.2.1:80", "192.0.2.1:80", "10.0.0.2:1"},
			{"10.0.0.2:2", "192.0.2.1:80", "192.0.2.1:80", "192.0.2.9:5000"},
			{"192.0.2.1:3", "192.0.2.9:80", "10.0.0.2:8080", "192.0.2.1:3"},
			{"[fd00::2]:4", "[2001:db8::9]:80", "[fd00::3]:8080", "[2001:db8::9]:5000"},
		} {
			all = append(all, runtime.Flow{Open: true, Ends: [2]runtime.FlowEnd{
				{Proto: proto, From: at(a[0]), To: at(a[1])},
				{Proto: proto, From: at(a[2]), To: at(a[3])},
			}})
		}
	}
	return all
}

func TestEntryIsDecodedWithoutAllocations(t *testing.T) {
	for _, want := range examples() {
		e := NewEntry(want, established, assured, 60)
		if got, ok := e.Flow(); !ok || got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		if e.Timeout() != 60 {
			t.Errorf("the timeout is %d", e.Timeout())
		}
		if n := testing.AllocsPerRun(10, func() { e.Flow() }); n > 0 {
			t.Errorf("decoding allocates %v times", n)
		}
	}
}

func TestKernelListsWhatWasCreated(t *testing.T) {
	testenv.NeedRoot(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var table Table
	must(osthread.Run(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		table, err = Open()
		return err
	}))
	defer table.Close()

	for _, want := range examples() {
		creation := NewEntry(want, established, seenReply|assured, 60).Creation()
		must(table.Create(creation))
		if err := table.Create(creation); !errors.Is(err, unix.EEXIST) {
			t.Errorf("a second creation returned %v", err)
		}

		for _, end := range want.Ends {
			e, err := table.Get(end)
			must(err)
			if got, _ := e.Flow(); got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
			listed, err := table.ListFrom(end.From.Addr())
			must(err)
			if len(listed) != 1 {
				t.Errorf("%d entries are listed for %s", len(listed), end.From)
			}
		}

		must(table.Delete(want.Ends[1]))
		must(table.Delete(want.Ends[0]))
		if e, err := table.Get(want.Ends[0]); e != nil || err != nil {
			t.Errorf("a deleted entry is %x: %v", e, err)
		}
	}
}

// FuzzEntry reads any bytes, because requests come from checkpoints.
func FuzzEntry(f *testing.F) {
	f.Add([]byte{1})
	for _, flow := range examples() {
		f.Add([]byte(NewEntry(flow, established, assured, 60)))
	}
	f.Fuzz(func(_ *testing.T, b []byte) {
		Entry(b).Flow()
		Entry(Entry(b).Creation()).HasMaster()
	})
}
