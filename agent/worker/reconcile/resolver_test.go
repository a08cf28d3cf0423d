package reconcile_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestSetResolver(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	said := func() (last string) { // of the files that were written while it ran
		h.Engine.With(func(e *agenttest.Engine) {
			for _, edits := range e.Edits {
				if edits.Hostname == "" {
					last = edits.ResolvConf
				}
			}
		})
		return last
	}
	started := func() runtime.Spec { return h.Engine.Spec(c.ID) }
	set := func(servers, domains []string) api.Container {
		t.Helper()
		now, err := h.Set(t.Context(), "web", api.SetRequest{"nameserver": servers, "searchdomain": domains})
		agenttest.Must(t, err)
		return now
	}
	usual := started().ResolvConf()
	set([]string{"10.0.0.53"}, []string{"example.org", "example.com"})
	if got := said(); !strings.HasSuffix(got, "search example.org example.com\nnameserver 10.0.0.53\n") {
		t.Errorf("while it runs the file says %q", got)
	}
	// A failed write changes nothing.
	h.Engine.With(func(e *agenttest.Engine) { e.EditErr = errors.New("the disk is full") })
	_, err := h.Set(t.Context(), "web", api.SetRequest{"nameserver": []string{"10.0.0.54"}})
	agenttest.WantError(t, err, api.CodeRefused, "the disk is full")
	h.Engine.With(func(e *agenttest.Engine) { e.EditErr = nil })
	if now, err := h.Container(t.Context(), "web"); err != nil ||
		!slices.Equal(now.NameServers, []string{"10.0.0.53"}) || len(now.SearchDomains) != 2 {
		t.Errorf("after a refusal it has %v, %v: %v", now.NameServers, now.SearchDomains, err)
	}
	_, err = h.Set(t.Context(), "web", api.SetRequest{"nameserver": []string{"ns.example.org"}})
	agenttest.WantError(t, err, api.CodeUsage, "invalid name server")

	// A clone inherits the settings, and its start writes the file.
	clone, err := h.Clone(t.Context(), "web", api.CloneRequest{Name: "web2"})
	agenttest.Must(t, err)
	if !slices.Equal(clone.NameServers, []string{"10.0.0.53"}) {
		t.Errorf("the clone has %v", clone.NameServers)
	}
	h.Act("web", "stop", api.ActionRequest{})
	set([]string{"10.0.0.55", "10.0.0.56"}, []string{cluster.DefaultDNS})
	h.Act("web", "start", api.ActionRequest{})
	if s := started(); !slices.Equal(s.DNS, []string{"10.0.0.55", "10.0.0.56"}) ||
		slices.Contains(s.Search, "example.org") {
		t.Errorf("it was started with %v, %v", s.DNS, s.Search)
	}
	// A suspended container resumes with its old file, which is then replaced.
	h.Act("web", "suspend", api.ActionRequest{})
	set([]string{cluster.DefaultDNS}, nil)
	h.Act("web", "resume", api.ActionRequest{})
	agenttest.Eventually(t, "the file says what all containers have", func() error {
		if got := said(); got != usual {
			return fmt.Errorf("it says %q, not %q", got, usual)
		}
		return nil
	})
}

func TestWakeRepeatsAFailedChangeOfTheResolver(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	h.Act("web", "sleep", api.ActionRequest{})
	_, err := h.Set(t.Context(), "web", api.SetRequest{"nameserver": []string{"10.0.0.53"}})
	agenttest.Must(t, err)
	h.Engine.With(func(e *agenttest.Engine) { e.EditErr = errors.New("the disk is full") })
	h.Act("web", "start", api.ActionRequest{})
	agenttest.WaitUntil(t, "the change is pending", func() bool {
		return h.Node().Store.State().Container(c.ID).Pending != ""
	})

	h.Act("web", "sleep", api.ActionRequest{})
	h.Engine.With(func(e *agenttest.Engine) { e.EditErr = nil })
	h.Act("web", "start", api.ActionRequest{})
	agenttest.WaitUntil(t, "the file is written", func() (written bool) {
		hasServer := func(edits runtime.Edits) bool { return strings.Contains(edits.ResolvConf, "10.0.0.53") }
		h.Engine.With(func(e *agenttest.Engine) { written = slices.ContainsFunc(e.Edits, hasServer) })
		return written
	})
}
