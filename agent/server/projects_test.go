package server_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

// inProject creates a project and returns a client of h that selects it.
func inProject(h *agenttest.Host, name string, quota cluster.QuotaChange) *client.Client {
	h.T.Helper()
	_, err := h.CreateProject(h.T.Context(), api.ProjectRequest{Name: name, QuotaRequest: api.NewQuotaRequest(quota)})
	agenttest.Must(h.T, err)
	cl, err := client.New(h.Endpoint(), nil)
	agenttest.Must(h.T, err)
	h.T.Cleanup(cl.Close)
	cl.SelectProject(name)
	return cl
}

// The requests go to a follower, so the selection must survive the forwarding.
func TestSelectedProject(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	ctx, h := t.Context(), hosts[1]
	acme, other := inProject(h, "acme", cluster.QuotaChange{}), h.Run("web", 64<<20)
	_, err := h.CreateVolume(ctx, api.VolumeRequest{Name: "data"})
	agenttest.Must(t, err)
	web, err := acme.Create(ctx,
		api.CreateRequest{
			Spec: cluster.Spec{Name: "web", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}, Start: true,
		})
	agenttest.Must(t, err)
	if got, err := h.Container(ctx, "acme/web"); err != nil || got.ID != web.ID || got.Project != "acme" {
		t.Errorf("acme/web is %+v (%v)", got, err)
	}
	for _, ref := range []string{fmt.Sprint(other.ID), "default/web"} {
		_, err = acme.Action(ctx, ref, "stop", api.ActionRequest{})
		agenttest.WantError(t, err, api.CodeNotFound)
		_, err = acme.Processes(ctx, ref)
		agenttest.WantError(t, err, api.CodeNotFound)
	}
	for _, err := range []error{
		acme.DeleteVolume(ctx, "data"), acme.DeleteVolume(ctx, "default/data"), acme.DeleteTemplate(ctx, "tiny"),
	} {
		agenttest.WantError(t, err, api.CodeNotFound)
	}
	count := func(what string, want, got int, err error) {
		if err != nil || got != want {
			t.Errorf("%d %s, want %d (%v)", got, what, want, err)
		}
	}
	list, err := acme.List(ctx)
	count("containers in acme", 1, len(list), err)
	list, err = h.List(ctx)
	count("containers", 2, len(list), err)
	disks, err := acme.Disk(ctx, "")
	count("disks in acme", 1, len(disks), err)
	volumes, err := acme.Volumes(ctx)
	count("volumes in acme", 0, len(volumes), err)
	own, err := acme.PutTemplate(ctx, "tiny", nil, strings.NewReader("another root"))
	agenttest.Must(t, err)
	if ts, err := acme.TemplatesFor(ctx, ""); err != nil || len(ts) != 1 || ts[0].Digest != own.Digest {
		t.Errorf("acme uses the templates %+v (%v)", ts, err)
	}
	_, err = h.Action(ctx, "web", "destroy", api.ActionRequest{Force: true})
	agenttest.Must(t, err)
	trash, err := acme.Trash(ctx)
	count("containers in the trash of acme", 0, len(trash), err)
	_, err = acme.Restore(ctx, fmt.Sprint(other.ID), api.RestoreRequest{})
	agenttest.WantError(t, err, api.CodeNotFound)
	agenttest.WantError(t, h.DeleteProject(ctx, "acme"), api.CodeConflict)
	acme.SelectProject("acne")
	_, err = acme.List(ctx)
	agenttest.WantError(t, err, api.CodeNotFound)
}

func TestConcurrentCreatesKeepTheQuota(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	ctx := t.Context()
	acme := inProject(hosts[0], "acme", cluster.QuotaChange{Containers: new(int64(5))})
	var all sync.WaitGroup
	for i := range 24 {
		all.Go(func() {
			cl, req := acme, api.CreateRequest{
				Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 8 << 20}},
			}
			if i%4 == 0 { // requests of another project share the log entries
				cl = hosts[0].Client
			}
			if _, err := cl.Create(ctx, req); err != nil && (cl != acme || api.CodeOf(err).Exit() != 7) {
				t.Errorf("request %d: %v", i, err)
			}
		})
	}
	all.Wait()
	if p, err := acme.Project(ctx, "acme"); err != nil || p.Usage.Containers != 5 {
		t.Errorf("the project is %+v (%v), want 5 containers", p, err)
	}
}

// A snapshot needs its measured size in the quota, and not the container's disk limit.
func TestDiskQuotaCoversSnapshotsAndTemplates(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	const disk, layer = 64 << 20, 4096
	ctx, acme := t.Context(), inProject(hosts[0], "acme", cluster.QuotaChange{Disk: new(int64(disk + 1))})
	_, err := acme.Create(ctx,
		api.CreateRequest{
			Spec:  cluster.Spec{Name: "web", Template: "tiny", Limits: cluster.Limits{RAM: 8 << 20, Disk: disk}},
			Start: true,
		})
	agenttest.Must(t, err)
	_, err = acme.PutTemplate(ctx, "own", nil, strings.NewReader("another root"))
	agenttest.WantError(t, err, api.CodeQuota)
	_, err = acme.Snapshot(ctx, "web", api.SnapshotRequest{Name: "a"})
	agenttest.WantError(t, err, api.CodeQuota)
	_, err = acme.SetProject(ctx, "acme", api.NewQuotaRequest(cluster.QuotaChange{Disk: new(int64(disk + layer))}))
	agenttest.Must(t, err)
	_, err = acme.Snapshot(ctx, "web", api.SnapshotRequest{Name: "a"})
	agenttest.Must(t, err)
}

// A lower disk limit must not hide data from the quota. A host that is down cannot prove that the data fits.
func TestDiskLimitCannotHideData(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	ctx, acme := t.Context(), inProject(hosts[0], "acme", cluster.QuotaChange{Disk: new(int64(1 << 30))})
	_, err := acme.Create(ctx,
		api.CreateRequest{
			Spec: cluster.Spec{Name: "web", Template: "tiny", Limits: cluster.Limits{RAM: 8 << 20, Disk: 1 << 30}},
			Host: "host2",
		})
	agenttest.Must(t, err)
	agenttest.Eventually(t, "a limit that the files fit in", func() error {
		_, err := acme.Set(ctx, "web", api.SetRequest{"disk": 512 << 20})
		return err
	})
	hosts[1].Stop()
	_, err = acme.Set(ctx, "web", api.SetRequest{"disk": 256 << 20})
	agenttest.WantError(t, err, api.CodeQuota)
}

func TestSleepsAtTheSameTimeStayWithinTheDiskQuota(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	const disk, ram = 64 << 20, 8 << 20
	ctx, acme := t.Context(), inProject(hosts[0], "acme", cluster.QuotaChange{Disk: new(int64(2*disk + ram))})
	names := []string{"host1", "host2"}
	for _, name := range names {
		_, err := acme.Create(ctx, api.CreateRequest{
			Spec: cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: ram, Disk: disk}},
			Host: name, Start: true,
		})
		agenttest.Must(t, err)
	}
	results := make([]error, len(names))
	var sleeps sync.WaitGroup
	for i, name := range names {
		sleeps.Go(func() { _, results[i] = acme.Action(ctx, name, "sleep", api.ActionRequest{}) })
	}
	sleeps.Wait()
	refused := slices.IndexFunc(results, func(err error) bool { return err != nil })
	if refused < 0 {
		t.Fatal("both containers sleep")
	}
	agenttest.WantError(t, results[refused], api.CodeQuota)
	_, err := acme.Action(ctx, names[1-refused], "start", api.ActionRequest{})
	agenttest.Must(t, errors.Join(results[1-refused], err))
	agenttest.Eventually(t, "a sleep after the wake", func() error {
		_, err := acme.Action(ctx, names[refused], "sleep", api.ActionRequest{})
		return err
	})
}

func TestAnOpenUploadHoldsOnlyItsProjectsTurn(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	inProject(hosts[0], "acme", cluster.QuotaChange{})
	token := hosts[0].NewUser("ann", cluster.RoleAdmin, "acme")
	old, err := hosts[1].PutTemplate(t.Context(), "old", nil, strings.NewReader("an old root"))
	agenttest.Must(t, err)

	body, sender := io.Pipe()
	defer sender.Close()
	user, route := hosts[1].As(token), api.RouteTemplatePut.With("open")
	request, err := http.NewRequestWithContext(t.Context(), route.Method(), user.URL+route.Path(), body)
	agenttest.Must(t, err)
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Expect", "100-continue") // the body is read once the upload has its turn
	user.HTTP.Transport.(*http.Transport).ExpectContinueTimeout = time.Hour
	go func() {
		if res, err := user.HTTP.Do(request); err == nil {
			res.Body.Close()
		}
	}()
	for range 2 { // the client may read the first byte early
		_, err = sender.Write([]byte("x"))
		agenttest.Must(t, err)
	}
	second := api.RouteTemplatePut.With("second")
	hosts[0].As(token).Want(http.StatusConflict, second, "another root")
	admin := hosts[0].As(hosts[0].NewUser("bob", cluster.RoleAdmin, ""))
	admin.Want(http.StatusOK, api.RouteTemplateDelete.With("old"), "")
	agenttest.Eventually(t, "the deletion of the removed template", func() error {
		if hosts[1].TemplateStore.Has(old.Digest) {
			return errors.New("the host still has it")
		}
		return nil
	})
	sender.Close()
	agenttest.Eventually(t, "the next upload", func() error {
		if status, text := hosts[0].As(token).Call(second, "another root"); status != http.StatusOK {
			return errors.New(text)
		}
		return nil
	})
}
