package reconcile_test

import (
	"errors"
	"os"
	"sync"
	"syscall"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
)

func wantOneBoot(h *agenttest.Host) {
	h.T.Helper()
	h.Engine.With(func(e *agenttest.Engine) {
		if len(e.Boots) != 1 {
			h.T.Errorf("the container has lost its memory: it has booted %d times", len(e.Boots))
		}
	})
}

// Each request finds the container failed, but its host may have begun the next attempt before the request commits.
func TestResumeDuringAnotherAttemptKeepsTheMemory(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	for range 10 {
		h.Act("web", "suspend", api.ActionRequest{})
		h.Engine.With(func(e *agenttest.Engine) { e.ResumeErr = errors.New("the volume group is absent") })
		h.WantRejected("web", "resume", api.ActionRequest{}, api.CodeFailed, "absent")

		var users sync.WaitGroup
		var refused sync.WaitGroup
		for range 4 {
			refused.Add(1)
			users.Go(func() {
				_, err := h.Action(t.Context(), "web", "resume", api.ActionRequest{})
				refused.Done()
				for tries := 0; err != nil && tries < 1000; tries++ {
					_, err = h.Action(t.Context(), "web", "resume", api.ActionRequest{})
				}
			})
		}
		refused.Wait()
		h.Engine.With(func(e *agenttest.Engine) { e.ResumeErr = nil })
		users.Wait()
		h.WaitForState("web", cluster.Running, 0)
	}
	wantOneBoot(h)
}

func TestStartOfASleeperWithoutItsDiskKeepsTheMemory(t *testing.T) {
	t.Parallel()
	for name, tooEarly := range map[string]bool{"before the disk is back": true, "afterwards": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h, web := agenttest.OneHost(t)
			h.Act("web", "sleep", api.ActionRequest{})
			layer, err := h.Engine.Layer(web.ID)
			agenttest.Must(t, err)
			agenttest.Must(t, os.Rename(layer, layer+".away"))
			h.Engine.SendPacket(web.ID, "udp/7 from 192.0.2.7")
			h.WaitForState("web", cluster.Failed, 0)

			if tooEarly {
				h.WantRejected("web", "start", api.ActionRequest{}, api.CodeFailed, "missing")
			}
			agenttest.Must(t, os.Rename(layer+".away", layer))
			h.Act("web", "start", api.ActionRequest{})
			wantOneBoot(h)
		})
	}
}

func TestFailedResumeKeepsTheMemory(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	h := hosts[0]
	_, err := h.CreateProject(t.Context(), api.ProjectRequest{Name: "acme"})
	agenttest.Must(t, err)
	h.SelectProject("acme")
	web := h.Run("web", 64<<20)
	h.Act("web", "suspend", api.ActionRequest{})
	agenttest.Must(t, checkpoint.CPUClass.Write(h.Engine.MemoryDir(web.ID), runtime.CPUClass{Kind: "amd64"}))
	h.Engine.With(func(e *agenttest.Engine) { e.ResumeErr = errors.New("the volume group is absent") })
	h.WantRejected("web", "resume", api.ActionRequest{}, api.CodeFailed, "absent")

	for _, action := range []string{"stop", "restart"} {
		h.WantRejected("web", action, api.ActionRequest{}, api.CodeRefused, "saved memory")
	}
	_, err = h.SuspendProject(t.Context(), "acme", "unpaid")
	agenttest.Must(t, err)
	h.WaitForState("web", cluster.Suspended, 0)
	h.Engine.With(func(e *agenttest.Engine) { e.ResumeErr = nil })
	_, err = h.ResumeProject(t.Context(), "acme")
	agenttest.Must(t, err)
	h.WaitForState("web", cluster.Running, 0)
	wantOneBoot(h)
}

func TestTrashKeepsTheMemoryOfAFailedResume(t *testing.T) {
	t.Parallel()
	h, web := agenttest.OneHost(t)
	h.Act("web", "suspend", api.ActionRequest{})
	agenttest.Must(t, checkpoint.CPUClass.Write(h.Engine.MemoryDir(web.ID), runtime.CPUClass{Kind: "amd64"}))
	h.Engine.With(func(e *agenttest.Engine) { e.ResumeErr = errors.New("the volume group is absent") })
	h.WantRejected("web", "resume", api.ActionRequest{}, api.CodeFailed, "absent")

	h.Act("web", "destroy", api.ActionRequest{})
	agenttest.WaitUntil(t, "it rests in the trash", func() bool {
		now := h.Node().Store.State().Container(web.ID).State
		return now == cluster.Suspended || now == cluster.Stopped
	})
	h.Engine.With(func(e *agenttest.Engine) { e.ResumeErr = nil })
	_, err := h.Node().Store.Commit(t.Context(), state.RestoreContainer{ID: web.ID})
	agenttest.Must(t, err)
	h.Act("web", "start", api.ActionRequest{})
	wantOneBoot(h)
}

func TestResumeOnAFullDiskDoesNotFailOver(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	h := r.Owner
	h.Act("web", "suspend", api.ActionRequest{})
	h.Engine.With(func(e *agenttest.Engine) { e.ResumeErr = runtime.ResumeError{Err: syscall.ENOSPC} })
	h.WantRejected("web", "resume", api.ActionRequest{}, api.CodeFailed, "space")
	if c := h.Cluster.Leader().Node().Store.State().Container(r.ID); c.DiskFault != nil {
		t.Fatalf("it fails over for %+v", c.DiskFault)
	}
	h.Engine.With(func(e *agenttest.Engine) { e.ResumeErr = nil })
	if c := h.Act("web", "start", api.ActionRequest{}); c.Host != h.Config.Name {
		t.Errorf("it runs on %s", c.Host)
	}
	wantOneBoot(h)
}

// sleeperOnAFullDisk returns a host whose container cannot wake until freeSpace is called.
func sleeperOnAFullDisk(t *testing.T) (h *agenttest.Host, id int, freeSpace func()) {
	h, web := agenttest.OneHost(t)
	h.Act("web", "sleep", api.ActionRequest{})
	h.Engine.With(func(e *agenttest.Engine) { e.ResumeErr = runtime.ResumeError{Err: syscall.ENOSPC} })
	return h, web.ID, func() { h.Engine.With(func(e *agenttest.Engine) { e.ResumeErr = nil }) }
}

func TestStopOfASleeperThatCannotWakeKeepsItsMemory(t *testing.T) {
	t.Parallel()
	h, _, freeSpace := sleeperOnAFullDisk(t)
	h.WantRejected("web", "stop", api.ActionRequest{}, api.CodeFailed, "keeps its saved memory")
	h.WantEvent(cluster.TypeWakeFailed, "no space")
	freeSpace()
	h.Act("web", "start", api.ActionRequest{})
	wantOneBoot(h)
}

func TestTrashKeepsTheMemoryOfASleeperThatCannotWake(t *testing.T) {
	t.Parallel()
	h, id, freeSpace := sleeperOnAFullDisk(t)
	h.Act("web", "destroy", api.ActionRequest{})
	freeSpace()
	_, err := h.Node().Store.Commit(t.Context(), state.RestoreContainer{ID: id})
	agenttest.Must(t, err)
	h.Act("web", "start", api.ActionRequest{})
	wantOneBoot(h)
}

func TestForcedStopEndsASleeperThatCannotWake(t *testing.T) {
	t.Parallel()
	h, _, _ := sleeperOnAFullDisk(t)
	if c := h.Act("web", "stop", api.ActionRequest{Force: true}); c.State != cluster.Stopped {
		t.Errorf("it is %s", c.State)
	}
	h.Act("web", "start", api.ActionRequest{}) // a resume would fail
}

func TestRestartBootsASleeperThatCannotWake(t *testing.T) {
	t.Parallel()
	h, _, _ := sleeperOnAFullDisk(t)
	h.Act("web", "restart", api.ActionRequest{})
	h.WantEvent(cluster.TypeWakeFailed, "no space")
}
