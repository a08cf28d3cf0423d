package scheduler

import (
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestMigrationWithAFutureDateHasNoCooldown(t *testing.T) {
	s := Snapshot{Now: time.Now(), Cooldown: time.Hour}
	var c cluster.Container
	c.History = append(c.History, cluster.Event{What: cluster.EventMoved, At: s.Now.AddDate(1, 0, 0)})
	if why := s.cooldownBlocker(c); why != "" {
		t.Error(why)
	}
}
