package migrator

import (
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestOnlyRecentChecksOfTheLeaderAreReused(t *testing.T) {
	began := time.Now()
	soon := began.Add(checkLifetime / 2)
	late := soon.Add(2 * checkLifetime)
	var r recentChecks

	r.scanned(101, runtime.Scan{}, began)
	r.described(101, began, soon)
	if c := r.take(101, soon); c.Scan == nil || !c.Began.Equal(began) {
		t.Errorf("a recent check: %+v", c)
	}
	if c := r.take(101, soon); c.Scan != nil || !c.Began.IsZero() {
		t.Errorf("a check is used twice: %+v", c)
	}

	r.scanned(101, runtime.Scan{}, began)
	if c := r.take(101, soon); c.Scan != nil {
		t.Error("a periodic scan is reused")
	}

	r.scanned(101, runtime.Scan{}, began)
	r.described(101, began, soon)
	if c := r.take(101, late); c.Scan != nil || !c.Began.IsZero() {
		t.Errorf("an old check is reused: %+v", c)
	}

	r.scanned(101, runtime.Scan{}, began)
	r.described(101, late, late)
	if c := r.take(101, late); c.Scan != nil || !c.Began.Equal(late) {
		t.Errorf("a new description with an old scan: %+v", c)
	}
}
