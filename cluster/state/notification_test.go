package state

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func putWebhook(name string, minute int) Command {
	return PutNotificationTarget{cluster.NotificationTarget{
		Name: name, Created: at(minute), Webhook: &cluster.WebhookSettings{URL: fmt.Sprint("SECRET", minute)},
	}}
}

func TestNotificationTargets(t *testing.T) {
	told := ReportDelivery{"ops", at(1), cluster.DeliveryStatus{Problems: []cluster.Problem{{Key: "k"}}, Error: "why"}}
	s := must(t, must(t, NewState(), threeHosts()...), putWebhook("ops", 1), told, putWebhook("ops", 2))
	s, err := ReadState(strings.NewReader(dump(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	if got := s.NotificationTargets()[0]; got.Webhook.URL != "SECRET2" || len(got.Status.Problems) != 1 ||
		got.Status.Error != "" || !got.Created.Equal(at(1)) {
		t.Errorf("the replaced target is %+v", got)
	}
	manifest, _ := json.Marshal(s.Backups().Manifest(&cluster.Operation{Backup: &cluster.BackupJob{}}, at(3)))
	if text := string(manifest); strings.Contains(text, "SECRET") || !strings.Contains(text, `"ops"`) {
		t.Errorf("a backup of the cluster has %s", text)
	}

	s = must(t, s, DropNotificationTarget{"ops"}, putWebhook("ops", 3))
	unchanged(t, s, told)
	refuses(t, s, DropNotificationTarget{"other"}, cluster.ErrNotFound)
	refuses(t, s, putWebhook("a b", 1), cluster.ErrInvalid)
	for i := 1; i < cluster.MaxNotificationTargets; i++ {
		s = must(t, s, putWebhook(fmt.Sprint("t", i), 1))
	}
	refuses(t, must(t, s, putWebhook("ops", 4)), putWebhook("more", 1), cluster.ErrConflict)
}
