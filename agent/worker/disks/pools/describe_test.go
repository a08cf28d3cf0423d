package pools

import (
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
)

func TestDescribe(t *testing.T) {
	measure := func(available, disks int64) cluster.HostStorage {
		l := pool.Listing{Size: 10_000, Available: available, Disks: map[string]int64{"a": disks}}
		return describe(cluster.HostStorage{Name: "fast"}, false, l, nil)
	}
	was := measure(6000, 2000) // other programs use the rest
	if was.Capacity != 7200 || was.Warning != "" {
		t.Errorf("got %+v", was)
	}
	if full := measure(400, 30_000); full.Capacity != 9000 || full.Warning == "" || !full.Full {
		t.Errorf("a nearly full storage pool with clones is %+v", full)
	}
	faulty := describe(was, false, pool.Listing{}, errors.New("not mounted"))
	if !worthReporting(was, faulty) || !worthReporting(faulty, was) || !worthReporting(was, measure(5000, 3000)) {
		t.Error("a fault, its end or a large change is not reported")
	}
	if worthReporting(was, measure(5950, 2050)) {
		t.Error("a small change is reported")
	}
}

func TestOnlyAReadOnlyPoolIsReportedAsSuch(t *testing.T) {
	for errno, want := range map[syscall.Errno]bool{syscall.EROFS: true, syscall.EPERM: false} {
		err := unwritable(&os.PathError{Op: "open", Path: "/mnt/.trial123", Err: errno})
		got := describe(cluster.HostStorage{Name: "fast"}, false, pool.Listing{}, err)
		if got.ReadOnly != want || got.Fault == "" || strings.Contains(got.Fault, "trial") {
			t.Errorf("%v gives %+v", errno, got)
		}
	}
}
