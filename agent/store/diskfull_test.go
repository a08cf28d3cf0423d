package store_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Every host reports whose disk is full. Requests that free disk space still work, and the others work again
// afterwards.
func TestFullStateDisk(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	hosts[0].Run("web", 64<<20)
	hosts[0].Run("old", 64<<20)
	hosts[0].DiskFull.Store(true)
	change := api.SetRequest{"labels": map[string]string{"a": "b"}}
	for _, h := range hosts {
		_, err := h.Set(t.Context(), "web", change)
		agenttest.WantError(t, err, api.CodeNoQuorum, "the disk of host1 is full", "only commands that free disk space",
			"'destroy --now'")
		_, err = h.Create(t.Context(), api.CreateRequest{Spec: cluster.Spec{Name: "new", Template: "tiny"}})
		agenttest.WantError(t, err, api.CodeNoQuorum, "the disk of host1 is full", "only commands that free disk space")
	}
	s, err := hosts[1].Status(t.Context())
	agenttest.Must(t, err)
	if !s.Quorum || !slices.Equal(s.Full, []string{"host1"}) {
		t.Errorf("the status has quorum %v, full are %v", s.Quorum, s.Full)
	}
	_, err = hosts[1].Action(t.Context(), "old", "destroy", api.ActionRequest{Now: true})
	agenttest.Must(t, err)
	hosts[0].DiskFull.Store(false)
	_, err = hosts[1].Set(t.Context(), "web", change)
	agenttest.Must(t, err)
}

// While all disks are full, there is no leader.
func TestFullDisksOfAllVoters(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	hosts[0].Run("web", 64<<20)
	hosts[0].WaitForThreeVoters()
	for _, h := range hosts {
		h.DiskFull.Store(true)
	}
	change := api.SetRequest{"labels": map[string]string{"a": "b"}}
	agenttest.Eventually(t, "there is no leader", func() error {
		s, err := hosts[1].Status(t.Context())
		if err == nil && (s.Quorum || len(s.Full) != 3) {
			err = fmt.Errorf("the status has quorum %v, full are %v", s.Quorum, s.Full)
		}
		return err
	})
	_, err := hosts[1].Set(t.Context(), "web", change)
	agenttest.WantError(t, err, api.CodeNoQuorum,
		"cannot change the cluster state: the disk of host1 and of host2 and of host3 is full",
		"free some disk space there")
	for _, h := range hosts {
		h.DiskFull.Store(false)
	}
	agenttest.Eventually(t, "the cluster recovers", func() error {
		_, err := hosts[1].Set(t.Context(), "web", change)
		return err
	})
}

// A full disk is not blamed when most hosts are down.
func TestFullDiskOfTheLastHost(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	hosts[2].DiskFull.Store(true)
	hosts[0].Stop()
	hosts[1].Stop()
	agenttest.Eventually(t, "it says that they are down", func() error {
		s, err := hosts[2].Status(t.Context())
		if err == nil && (s.Quorum || len(s.Full) > 0) {
			err = fmt.Errorf("the status has quorum %v, full are %v", s.Quorum, s.Full)
		}
		return err
	})
	_, err := hosts[2].CreateVolume(t.Context(), api.VolumeRequest{Name: "data", Source: "/srv/data"})
	agenttest.WantError(t, err, api.CodeNoQuorum, "most of the voting hosts are down")
}
