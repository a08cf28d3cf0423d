package sleep

import (
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

func TestAContainerWhoseSampleIsTooLargeStaysAwake(t *testing.T) {
	var e entry
	now := time.Now()
	e.addSample(now, now, runtime.Activity{}, nil)
	now = now.Add(time.Hour)
	e.addSample(now, now, runtime.Activity{}, budget.Exceeded("the sockets", 1<<20))
	why := e.awake(now, cluster.SleepSettings{}, time.Minute)
	if !strings.Contains(why, "the sockets") || !e.nextSample.After(now) {
		t.Errorf("it is awake because %q, and the next sample is in %v", why, e.nextSample.Sub(now))
	}

	e.addSample(now, now, runtime.Activity{}, nil)
	if why := e.awake(now, cluster.SleepSettings{}, time.Minute); why != "" {
		t.Errorf("after a complete sample, it is awake because %q", why)
	}
}
