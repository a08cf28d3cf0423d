package server_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// collected returns, for each host, why its copy of a template was kept, or "gone".
func collected(h *agenttest.Host, digest string, r api.CollectRequest) []string {
	h.T.Helper()
	res, err := h.TemplateGC(h.T.Context(), r)
	agenttest.Must(h.T, err)
	if len(res.Failed) > 0 {
		h.T.Fatalf("it failed on %+v", res.Failed)
	}
	var out []string
	for _, c := range res.Copies {
		if c.Digest != digest {
			continue
		}
		if c.Kept == "" {
			c.Kept = "gone"
		}
		out = append(out, c.Host+" "+c.Kept)
	}
	return out
}

// A copy of a template is deleted only if it is unused and old, and another host also has it.
func TestCollect(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	ctx := t.Context()
	for i, h := range hosts {
		_, err := h.Create(ctx, api.CreateRequest{
			Spec: cluster.Spec{Name: fmt.Sprintf("c%d", i+1), Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
			Host: h.Config.Name, Start: true,
		})
		agenttest.Must(t, err)
	}
	tiny, err := hosts[0].Template(ctx, "tiny")
	agenttest.Must(t, err)
	_, err = hosts[0].Action(ctx, "c2", "destroy", api.ActionRequest{Force: true})
	agenttest.Must(t, err)
	if got := collected(hosts[0], tiny.Digest, api.CollectRequest{}); len(got) != 3 ||
		!strings.Contains(got[1], "used by c2") {
		t.Errorf("one is in the trash: %q", got)
	}
	for _, id := range []string{"102", "103"} {
		_, err := hosts[0].Action(ctx, id, "destroy", api.ActionRequest{Force: true, Now: true})
		agenttest.Must(t, err)
	}
	old := api.CollectRequest{OlderMS: time.Hour.Milliseconds()}
	for _, at := range hosts { // each host decides from its own replica
		agenttest.Eventually(t, "the replica follows", func() error {
			if cs := at.Node().Store.State().Count(); cs != 1 {
				return fmt.Errorf("%d containers", cs)
			}
			return nil
		})
	}
	if got := collected(hosts[1], tiny.Digest, old); len(got) != 3 || !strings.Contains(got[0], "used by") ||
		!strings.Contains(got[1], "ago") || !strings.Contains(got[2], "ago") {
		t.Errorf("young copies: %q", got)
	}
	for _, h := range hosts {
		h.TemplateStore.Age(2 * time.Hour)
	}
	old.DryRun = true
	if got := collected(hosts[1], tiny.Digest, old); !strings.Contains(got[0], "used by") ||
		!slices.Equal(got[1:], []string{"host2 gone", "host3 gone"}) {
		t.Errorf("a rehearsal: %q", got)
	}
	old.DryRun = false
	body, upload := io.Pipe()
	importing := httptest.NewRequest(http.MethodPut, "/", body)
	importing.SetPathValue("name", "other")
	var busy sync.WaitGroup
	busy.Go(func() { hosts[2].Node().Templates.Handlers()[api.RouteTemplatePut](httptest.NewRecorder(), importing) })
	_, _ = upload.Write([]byte("part")) // returns once the import has started
	res, err := hosts[1].TemplateGC(ctx, old)
	upload.CloseWithError(io.ErrUnexpectedEOF)
	busy.Wait()
	agenttest.Must(t, err)
	if len(res.Failed) > 0 || hosts[2].TemplateStore.Has(tiny.Digest) || hosts[1].TemplateStore.Has(tiny.Digest) {
		t.Errorf("an open upload has kept an unused copy: %+v", res)
	}
	if got := collected(hosts[1], tiny.Digest, old); len(got) != 1 || !hosts[0].TemplateStore.Has(tiny.Digest) {
		t.Errorf("all of them: %q", got)
	}
	if tiny, err = hosts[0].Template(ctx, "tiny"); err != nil || !slices.Equal(tiny.Hosts, []string{"host1"}) {
		t.Errorf("the cluster believes copies on %v (%v)", tiny.Hosts, err)
	}

	_, err = hosts[0].Create(ctx,
		api.CreateRequest{
			Spec: cluster.Spec{Name: "again", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}, Host: "host2",
			Start: true,
		})
	agenttest.Must(t, err) // it was fetched again
	if !hosts[1].TemplateStore.Has(tiny.Digest) {
		t.Error("a container runs without its template")
	}
}

// One copy of an unused template is kept until the template is removed by name.
func TestCollectKeepsTheLastCopy(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	ctx, h := t.Context(), hosts[0]
	tiny, err := h.Template(ctx, "tiny")
	agenttest.Must(t, err)
	for _, dry := range []bool{true, false} {
		if got := collected(h, tiny.Digest, api.CollectRequest{DryRun: dry}); len(got) != 1 ||
			got[0] != "host1 the last copy of tiny" {
			t.Errorf("dry %v: %q", dry, got)
		}
	}
	agenttest.Must(t, h.DeleteTemplate(ctx, "tiny"))
	agenttest.Eventually(t, "the copy of a removed template", func() error {
		if h.TemplateStore.Has(tiny.Digest) {
			return fmt.Errorf("%s is still there", tiny.Digest)
		}
		return nil
	})
	_, err = h.TemplateStore.Import(ctx, strings.NewReader("nobody knows this one"), template.ImportOptions{})
	agenttest.Must(t, err)
	images, err := h.TemplateStore.List()
	agenttest.Must(t, err)
	if got := collected(h, images[0].Digest, api.CollectRequest{}); len(got) != 1 || got[0] != "host1 gone" {
		t.Errorf("of one that is not known: %q", got)
	}
	_, err = h.TemplateGC(ctx, api.CollectRequest{OlderMS: -1})
	agenttest.WantError(t, err, api.CodeUsage)
}

func TestTemplateIsFetchedFromPeer(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	tiny, err := hosts[0].Template(t.Context(), "tiny")
	agenttest.Must(t, err)
	c, err := hosts[0].Create(t.Context(), api.CreateRequest{
		Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}, Host: "host2", Start: true,
	})
	agenttest.Must(t, err)
	if c.State != cluster.Running || !hosts[1].TemplateStore.Has(tiny.Digest) {
		t.Errorf("it is %s (%s), the template is there: %v", c.State, c.Detail, hosts[1].TemplateStore.Has(tiny.Digest))
	}
	_, err = hosts[1].Action(t.Context(), c.Name, "destroy", api.ActionRequest{Now: true})
	agenttest.Must(t, err)
	agenttest.Must(t, hosts[1].DeleteTemplate(t.Context(), "tiny"))
	for _, h := range l.Hosts {
		agenttest.Eventually(t, "the template is swept from "+h.Config.Name, func() error {
			if h.TemplateStore.Has(tiny.Digest) {
				return errors.New("it is still there")
			}
			return nil
		})
	}
}
