package leader_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

const year = 365 * 24 * time.Hour

// clockWarnings waits until the status names so many hosts with a wrong clock, and returns those lines.
func clockWarnings(t *testing.T, h *agenttest.Host, count int) (text string) {
	t.Helper()
	agenttest.Eventually(t, "the status shows the clocks", func() error {
		status, err := h.Status(t.Context())
		text = strings.Join(status.Warnings, "\n")
		if err == nil && len(status.Warnings) != count {
			err = fmt.Errorf("it warns of %q", text)
		}
		return err
	})
	return text
}

func addNightly(t *testing.T, h *agenttest.Host) {
	t.Helper()
	nightly := cluster.Schedule{Name: "nightly", EveryMS: (24 * time.Hour).Milliseconds(), Created: time.Now().UTC()}
	add := state.AddSnapshotSchedule{Schedule: nightly}
	_, err := h.Node().Store.Commit(t.Context(), add)
	agenttest.Must(t, err)
}

func TestWrongClockOfOneHostChangesNothing(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	leader := l.Leader()
	store := leader.Node().Store
	ct := leader.RunHere("web", api.SetRequest{"expires": cluster.MomentOf(time.Now().Add(48 * time.Hour))})
	addNightly(t, leader)
	agenttest.WaitUntil(t, "the schedule has run", func() bool {
		return len(store.State().Container(ct.ID).Snapshots) == 1
	})

	for _, h := range []*agenttest.Host{l.Followers()[0], leader} {
		for _, jump := range []time.Duration{year, -year} {
			h.ClockError.Store(int64(jump))
			if text := clockWarnings(t, leader, 1); !strings.Contains(text, h.Config.Name) {
				t.Errorf("the clock of %s is wrong, but the status says %q", h.Config.Name, text)
			}
			leader.Act("web", "restart", api.ActionRequest{}) // its commits settle the usage, and run the duties
			if time.Since(h.Node().Store.CredentialTime()) > time.Hour {
				t.Errorf("%s accepts expired credentials", h.Config.Name)
			}
			if date := h.Node().Store.Date(); time.Since(date).Abs() > time.Hour {
				t.Errorf("%s dates credentials and backups %s", h.Config.Name, date)
			}
			h.ClockError.Store(0)
			clockWarnings(t, leader, 0)
		}
	}

	s := store.State()
	if c := s.Container(ct.ID); c.InTrash() || len(c.Snapshots) != 1 {
		t.Errorf("the container is %+v", c)
	}
	for account := range s.UsageAccounts("", time.Now()) {
		if len(account.Records) > 2 {
			t.Errorf("the usage covers %d months", len(account.Records))
		}
	}
}

// A single host cannot know that its clock is wrong.
func TestScheduleRecoversFromAClockThatWasAhead(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	h := hosts[0]
	addNightly(t, h)
	isFarAway := func() bool {
		p := h.Node().Store.State().SnapshotSchedules()[0]
		return time.Until(p.Next()) > year/2 || time.Until(p.Deadline()) > year/2
	}
	h.ClockError.Store(int64(year))
	agenttest.WaitUntil(t, "the schedule has run next year", isFarAway)
	h.ClockError.Store(0)
	agenttest.WaitUntil(t, "the schedule is back", func() bool { return !isFarAway() })
}

func TestCredentialThatWouldExpireAtOnceIsRefused(t *testing.T) {
	t.Parallel()
	c, _ := agenttest.NewCluster(t, 3)
	leader := c.Leader()
	login := api.PasswordLogin{User: "ann", Password: "a long enough password"}
	user := api.UserRequest{Name: login.User, Password: login.Password, Role: cluster.RoleOperator}
	_, err := leader.CreateUser(t.Context(), user)
	agenttest.Must(t, err)
	for _, h := range c.Followers() {
		h.ClockError.Store(int64(13 * time.Hour))
	}
	agenttest.WaitUntil(t, "a short token is refused", func() bool {
		_, err := leader.CreateToken(t.Context(), 10*time.Minute)
		return err != nil && strings.Contains(err.Error(), "clocks of the hosts disagree")
	})
	if _, err := leader.LogIn(t.Context(), login); err == nil || !strings.Contains(err.Error(), "clocks") {
		t.Errorf("a login: %v", err)
	}
	leader.JoinToken(14 * time.Hour)
}

// ClockError does not move time.Now, so the test shows with a single host which of the two dates a credential.
func TestCredentialsGetTheDateOfTheCluster(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	h := hosts[0]
	login := api.PasswordLogin{User: "ann", Password: "a long enough password"}
	user := api.UserRequest{Name: login.User, Password: login.Password, Role: cluster.RoleOperator}
	_, err := h.CreateUser(t.Context(), user)
	agenttest.Must(t, err)
	h.ClockError.Store(int64(48 * time.Hour))

	h.JoinToken(time.Hour)
	_, err = h.CreateAPIToken(t.Context(), login.User, time.Hour)
	agenttest.Must(t, err)
	_, err = h.LogIn(t.Context(), login)
	agenttest.Must(t, err)
	s := h.Node().Store.State()
	dates := []time.Time{s.Tokens()[0].Created}
	for _, token := range s.APITokens(login.User) {
		dates = append(dates, token.Created)
	}
	for i, date := range dates {
		if time.Until(date) < 24*time.Hour {
			t.Errorf("credential %d has the date %s", i, date)
		}
	}
}

func TestTokenWithAFutureDateCanBeCreatedAgain(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	h := hosts[0]
	_, err := h.CreateUser(t.Context(), api.UserRequest{Name: "ann", Role: cluster.RoleOperator})
	agenttest.Must(t, err)
	useNewToken := func(wantStatus int) {
		token, err := h.CreateAPIToken(t.Context(), "ann", time.Hour)
		agenttest.Must(t, err)
		h.ClockError.Store(0)
		h.As(token.Token).Want(wantStatus, api.RouteStatus, "")
	}
	h.ClockError.Store(int64(365 * 24 * time.Hour))
	useNewToken(http.StatusUnauthorized)
	useNewToken(http.StatusOK)
}
