package agent_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

type notification struct{ Subject, Text, Host string }

// webhook is the notification target "hook".
type webhook struct {
	t       *testing.T
	refused atomic.Value // the prefix of the hosts whose notifications it refuses

	mu       sync.Mutex
	received []notification
}

func addWebhook(h *agenttest.Host, refused string, topics ...cluster.Topic) *webhook {
	w := &webhook{t: h.T}
	w.refused.Store(refused)
	server := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		var n notification
		if json.NewDecoder(r.Body).Decode(&n) != nil || strings.HasPrefix(n.Host, w.refused.Load().(string)) {
			http.Error(out, r.URL.Path, http.StatusServiceUnavailable)
			return
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.received = append(w.received, n)
	}))
	h.T.Cleanup(server.Close)
	_, err := h.AddNotificationTarget(h.T.Context(), api.NotificationTargetRequest{
		Name: "hook", Topics: topics, Webhook: &cluster.WebhookSettings{
			URL: server.URL + "/SECRET", Headers: map[string]string{"Authorization": "SECRET"},
			Body: "{{/* SECRET */}}{{json .}}",
		},
	})
	agenttest.Must(h.T, err)
	return w
}

func (w *webhook) with(text string) []notification {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.received),
		func(n notification) bool { return !strings.Contains(n.Subject+n.Text, text) })
}

func (w *webhook) await(text string) notification {
	w.t.Helper()
	agenttest.WaitUntil(w.t, "a notification says: "+text, func() bool { return len(w.with(text)) > 0 })
	return w.with(text)[0]
}

func TestNotificationSurvivesLeaderChangeAndKeepsSecrets(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, Notify: 200 * time.Millisecond}
	l.Grow(3)
	l.Hosts[0].WaitForThreeVoters()
	ctx, h, lost := t.Context(), l.Followers()[0], l.Followers()[1]
	hook := addWebhook(h, "host")
	_, refusal := h.TestNotificationTarget(ctx, "hook", lost.Config.Name)
	agenttest.WantError(t, refusal, api.CodeFailed, "from "+lost.Config.Name, "503")
	h.As(h.NewUser("olga", cluster.RoleOperator, "")).Want(http.StatusForbidden, api.RouteNotificationTargets, "")

	lost.Stop()
	down := lost.Config.Name + " is down"
	var shown []any
	agenttest.Eventually(t, "the failed delivery is recorded", func() error {
		list, err := h.NotificationTargets(ctx)
		shown = append(shown, list)
		if err == nil && (list[0].Error == "" || !strings.Contains(fmt.Sprint(list), down)) {
			err = fmt.Errorf("got %+v", list)
		}
		return err
	})
	first := l.Leader()
	lost.Start()
	agenttest.WaitUntil(t, "the host has caught up", func() bool { return lost.Node().Store.Replayed() })
	first.Stop()
	hook.refused.Store("nobody")
	hook.await(down)
	hook.await(first.Config.Name + " is down")

	next := l.Leader()
	next.WantEvent(cluster.TypeRequestFailed, "failed to notify hook")
	events, err := next.Events(ctx, api.EventQuery{})
	agenttest.Must(t, err)
	if text := fmt.Sprint(refusal, shown, events, hook.with("")); strings.Contains(text, "SECRET") {
		t.Errorf("a secret is visible: %s", text)
	}
	agenttest.Must(t, next.DeleteNotificationTarget(ctx, "hook"))
	agenttest.WantError(t, next.DeleteNotificationTarget(ctx, "hook"), api.CodeNotFound)
}

// Three hosts are left without a quorum. The first cannot reach the webhook, so the second reports, and only that one.
func TestNotificationOfALostQuorum(t *testing.T) {
	testenv.NeedLong(t)
	l := &agenttest.Cluster{T: t, Notify: 2 * time.Second, RealTiming: true}
	l.Grow(5)
	l.Hosts[0].WaitForThreeVoters()
	var stopped, left []*agenttest.Host
	for _, h := range l.Hosts {
		if l.Leader().Node().Store.State().Host(h.Config.Name).Voter && len(stopped) < 2 {
			stopped = append(stopped, h)
		} else {
			left = append(left, h)
		}
	}
	hook := addWebhook(l.Leader(), left[0].Config.Name, cluster.TopicQuorum)
	for _, h := range left {
		agenttest.WaitUntil(t, "every host knows the target",
			func() bool { return len(h.Node().Store.State().NotificationTargets()) > 0 })
	}
	for _, h := range stopped {
		h.Stop()
	}
	if n := hook.await("has lost the quorum"); n.Host != left[1].Config.Name {
		t.Errorf("got %+v", n)
	}
	<-time.After(8 * l.Notify) // the turns of all hosts
	hook.refused.Store("nobody")
	left[1].Stop()
	left[1].Start()
	<-time.After(8 * l.Notify)
	stopped[0].Start()
	l.Leader()
	hook.await("Resolved: " + left[1].Config.Name)
	<-time.After(5 * l.Notify)
	if all := hook.with(""); len(all) != 2 {
		t.Errorf("got %+v", all)
	}
}

func TestNotificationsContinueAfterTheClockIsSetBack(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, Notify: 20 * time.Millisecond}
	l.Grow(1)
	h := l.Hosts[0]
	hook := addWebhook(h, "nobody", cluster.TopicBackup)
	for i, clockError := range []time.Duration{48 * time.Hour, 0} {
		h.ClockError.Store(int64(clockError))
		damaged := cluster.BackupTarget{
			Name: fmt.Sprint("nas", i), URL: fmt.Sprint("/mnt/", i), Repository: fmt.Sprint(i), Damaged: time.Now(),
			Secrets: cluster.BackupSecrets{Password: "p"},
		}
		_, err := h.Node().Store.Commit(t.Context(), state.AddBackupTarget{Target: damaged})
		agenttest.Must(t, err)
		hook.await(damaged.Name + " is damaged")
	}
}
