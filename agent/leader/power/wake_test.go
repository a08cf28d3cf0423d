package power_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestHostThatDoesNotWakeIsReported(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, HooksDir: t.TempDir()}
	repaired := filepath.Join(l.HooksDir, "repaired")
	hook := "#!/bin/sh\n[ $1 = park ] || rm " + repaired + " 2>/dev/null || { echo no answer from the PDU; exit 1; }\n"
	agenttest.Must(t, testenv.WriteProgram(filepath.Join(l.HooksDir, "pdu"), []byte(hook)))
	l.Grow(4)
	h := l.Hosts[0]
	h.WaitForThreeVoters()
	_, err := h.SetHost(t.Context(), "host4",
		api.HostSetRequest{Power: &cluster.Power{Method: cluster.PowerCommand, Hook: "pdu"}})
	agenttest.Must(t, err)
	request := func(on bool) {
		agenttest.Must(t, h.Call(t.Context(), api.RouteHostPower.With("host4"), api.PowerRequest{On: on}, nil))
	}
	waitFor := func(state cluster.HostState, says string) {
		t.Helper()
		agenttest.Eventually(t, "host4 is "+string(state), func() error {
			now := h.Node().Store.State().Host("host4")
			if now.State != state || !strings.Contains(now.State.WhyNotWoken(now.Detail), says) {
				return fmt.Errorf("it is %s: %s", now.State, now.Detail)
			}
			return nil
		})
	}
	request(false)
	waitFor(cluster.HostParked, "")
	l.Host("host4").Stop()

	request(true)
	waitFor(cluster.HostWaking, "no answer from the PDU")
	h.WantEvent(cluster.TypeHostDown, "no answer from the PDU")

	agenttest.Must(t, os.WriteFile(repaired, nil, 0o600))
	request(true)
	agenttest.WaitUntil(t, "a new request is tried at once", func() bool {
		_, err := os.Stat(repaired)
		return err != nil
	})
	agenttest.Must(t, l.Leader().Automation().Power.Tick(t.Context(), time.Now().Add(6*time.Minute)))
	waitFor(cluster.HostWaking, "does not answer")

	l.Host("host4").Start()
	waitFor(cluster.HostActive, "")
}
