package agent

import (
	"testing"
)

func TestLastKnownStateIsServed(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 3)
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	h := hosts[0]
	h.create("web", 64<<20)
	if h.Stale() {
		t.Error("a response of the leader is marked as stale")
	}
	for _, h := range hosts {
		h.stop()
	}
	h.start()
	st, err := h.Status(t.Context())
	must(t, err)
	if !st.Stale || !h.Stale() || st.Quorum || len(st.Hosts) != 3 || len(st.Containers) != 1 {
		t.Errorf("without a leader the status is %+v", st)
	}
}
