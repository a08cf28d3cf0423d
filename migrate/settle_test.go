package migrate

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster/state"
)

// commitLog is a Cluster that reports its commits.
type commitLog struct {
	Cluster
	commands chan state.Command
}

func (l commitLog) Commit(_ context.Context, c state.Command) (any, error) {
	l.commands <- c
	return nil, nil
}

func TestOnlySweptMigrationsAreSettled(t *testing.T) {
	log := commitLog{commands: make(chan state.Command, 1)}
	mgr := &Manager{Cluster: log, name: "a", swept: map[string]bool{}}
	var operations, endings []string
	for i := range 300 {
		operations = append(operations, fmt.Sprintf(`{"id":"m%d","kind":"migrate","status":"aborted"}`, i))
		endings = append(endings, fmt.Sprintf(`{"operation":"m%d","awaits":["a","b"]}`, i))
		mgr.swept[fmt.Sprint("m", i)] = true
	}
	delete(mgr.swept, "m7") // its container is still frozen here
	s, err := state.ReadState(strings.NewReader(fmt.Sprintf(`{"version":1,"operations":[%s],"endings":[%s]}`,
		strings.Join(operations, ","), strings.Join(endings, ","))))
	if err != nil {
		t.Fatal(err)
	}

	mgr.settle(t.Context(), s)
	settled := (<-log.commands).(state.SettleOperations)
	if settled.Host != "a" || len(settled.Operations) != 99 || slices.Contains(settled.Operations, "m7") {
		t.Errorf("the host commits %+v", settled)
	}
}
