package notify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

const unit = 30 * time.Second

// bench drives a notifier with a clock of its own.
type bench struct {
	t        *testing.T
	now      time.Time
	target   cluster.NotificationTarget
	notifier *notifier
	watch    watch
	broken   bool
	tries    int
	sent     []message
}

func newBench(t *testing.T) *bench {
	b := &bench{t: t, now: time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC), notifier: &notifier{}}
	b.target = cluster.NotificationTarget{Topics: cluster.DefaultTopics(), Created: b.now, Updated: b.now}
	b.elect()
	return b
}

// elect starts again with nothing but the stored status.
func (b *bench) elect() {
	b.notifier, b.watch = newNotifier(unit, b.notifier.status), watch{}
	b.notifier.send = func(_ context.Context, _ *cluster.NotificationTarget, c change) (bool, error) {
		if b.tries++; b.broken {
			return false, errors.New("refused")
		}
		b.sent = append(b.sent, newMessage(origin{}, c, b.now))
		return true, nil
	}
}

func (b *bench) run(d time.Duration, found ...finding) {
	for end := b.now.Add(d); b.now.Before(end); b.now = b.now.Add(time.Second) {
		at := instant{b.now, b.now}
		b.notifier.step(b.t.Context(), &b.target, b.watch.markDue(slices.Clone(found), unit, at), at)
	}
}

// want checks the subjects of the notifications since the last call, and returns these.
func (b *bench) want(subjects ...string) (sent []message) {
	b.t.Helper()
	var got []string
	for _, m := range b.sent {
		got = append(got, m.Subject)
	}
	if !slices.Equal(got, subjects) {
		b.t.Fatalf("got the notifications %q, want %q", got, subjects)
	}
	sent, b.sent = b.sent, nil
	return sent
}

func problem(topic cluster.Topic, name string, delay int) finding {
	return finding{Problem: cluster.Problem{Key: name, Topic: topic, Summary: name}, delay: delay}
}

func failover(name string) finding {
	f := problem(cluster.TopicFailover, name, 0)
	f.Once = true
	return f
}

func TestDeadHostWithFailoversIsOneNotification(t *testing.T) {
	b, found := newBench(t), []finding{problem(cluster.TopicHost, "down", 0)}
	for i := range 4 {
		b.run(20*time.Second, found...)
		found = append(found, failover(fmt.Sprint(i)))
	}
	b.run(time.Hour, found...)
	b.want("down (and 4 more)")
	b.elect()
	b.run(time.Hour, found...)
	b.want()
	b.run(time.Hour, found[1:]...)
	b.want("Resolved: down")
	b.run(time.Hour)
	if b.want(); len(b.notifier.status.Problems) > 0 {
		t.Errorf("the status keeps %+v", b.notifier.status.Problems)
	}
}

func TestWhatIsNotReported(t *testing.T) {
	b, old := newBench(t), failover("before the target")
	old.Since = b.now.Add(-time.Second)
	b.run(unit-time.Second, problem(cluster.TopicHost, "short", 0))
	b.run(brief*unit-time.Second, problem(cluster.TopicUnprotected, "within its delay", brief))
	b.run(time.Hour, old, problem(cluster.TopicContainer, "unwanted", 0), problem(cluster.TopicDisk, "?", uncertain))
	b.want()
}

func TestProblemLastsThroughElectionAndUncertainty(t *testing.T) {
	b, full := newBench(t), problem(cluster.TopicDisk, "full", brief)
	b.run(time.Hour, full)
	b.want("full")
	b.elect()
	b.run(time.Hour, problem(cluster.TopicDisk, "full", uncertain))
	b.run(time.Hour, full)
	b.want()
	b.run(time.Hour)
	b.want("Resolved: full")
}

func TestFailedDeliveryLosesNothing(t *testing.T) {
	b := newBench(t)
	b.broken = true
	b.run(time.Hour, problem(cluster.TopicHost, "down", 0), failover("moved"))
	b.run(time.Minute, problem(cluster.TopicHost, "between two attempts", 0))
	if b.run(time.Minute); b.tries < 12 || b.tries > 20 || b.notifier.status.Error != "refused" {
		t.Errorf("after %d attempts, the status is %+v", b.tries, b.notifier.status)
	}
	b.elect()
	b.broken = false
	b.run(time.Hour)
	m := b.want("moved (and 2 more)")[0]
	if len(m.Resolved) != 2 || !strings.Contains(m.Text, "before it could be reported") ||
		b.notifier.status.Error != "" {
		t.Errorf("got %+v, and the status %+v", m, b.notifier.status)
	}
}

func TestDeferredRecipientIsTriedAgainAlone(t *testing.T) {
	for refusals, want := range map[int]string{3: "ops grey", 1000: "ops"} {
		b := newBench(t)
		b.target.Mail = &cluster.MailSettings{To: []string{"ops", "grey"}}
		var got []string
		b.notifier.send = func(_ context.Context, t *cluster.NotificationTarget, _ change) (bool, error) {
			switch b.tries++; {
			case b.tries > refusals:
				got = append(got, t.Mail.To...)
				return true, nil
			case len(t.Mail.To) == 1:
				return false, errors.New("try later")
			}
			got = append(got, "ops")
			return true, deferral{errors.New("try later"), []string{"grey"}}
		}
		b.run(3*time.Hour, problem(cluster.TopicHost, "down", 0))
		if strings.Join(got, " ") != want || b.tries > 20 || (b.notifier.status.Error == "") != (refusals == 3) {
			t.Errorf("after %d attempts, %q have the mail, and the status is %+v", b.tries, got, b.notifier.status)
		}
	}
}

func TestNewSettingsAreTriedAtOnce(t *testing.T) {
	b, down := newBench(t), problem(cluster.TopicHost, "down", 0)
	b.broken = true
	b.run(time.Hour, down)
	b.broken, b.target.Updated = false, b.now
	b.run(time.Second, down)
	b.want("down")
}

func TestStormIsSummarized(t *testing.T) {
	b := newBench(t)
	var found []finding
	for i := range 360 {
		found = append(found, problem(cluster.TopicBackup, fmt.Sprint("backup ", i), 0))
		b.run(10*time.Second, found...)
	}
	b.run(interval*unit, found...)
	reported := 0
	for _, m := range b.sent {
		reported += len(m.Problems)
	}
	if len(b.sent) > burst+13 || reported != len(found) {
		t.Errorf("%d notifications have reported %d of %d problems", len(b.sent), reported, len(found))
	}
}

func TestFlappingHostIsLimitedButDelaysNoOther(t *testing.T) {
	b := newBench(t)
	for range 45 {
		b.run(40*time.Second, problem(cluster.TopicHost, "flaps", 0))
		b.run(40 * time.Second)
	}
	if len(b.sent) > 2*(burst+12) {
		t.Errorf("%d notifications in an hour", len(b.sent))
	}
	b.sent = nil
	b.run(unit+2*time.Second, problem(cluster.TopicHost, "other", 0))
	if len(b.sent) != 1 || !strings.HasPrefix(b.sent[0].Subject, "other") {
		t.Errorf("got %+v", b.sent)
	}
}

func TestTextIsBounded(t *testing.T) {
	many := slices.Repeat([]cluster.Problem{{Summary: "a problem", Detail: strings.Repeat("x", 90) + "\n"}}, 5000)
	m := newMessage(origin{"cluster", "host1"}, change{begun: many, ended: many, known: many}, time.Now())
	if len(m.Text) > webhookText || len(m.text(mailText)) > mailText || strings.Count(m.Text, " more\n") != 2 {
		t.Errorf("%d bytes:\n%s", len(m.Text), m.Text)
	}
}

func TestTargetWithAFutureDateIsToldOfFailovers(t *testing.T) {
	b := newBench(t)
	b.target.Created = b.now.AddDate(1, 0, 0)
	b.run(time.Hour, failover("web"))
	b.want("web")
}
