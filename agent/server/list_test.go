package server_test

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// The list matches the container records, in the same order, and includes migration progress.
func TestList(t *testing.T) {
	t.Parallel()
	held := make(chan struct{})
	l := &agenttest.Cluster{T: t, OnMigration: func(*cluster.Operation) string { <-held; return "it is over" }}
	l.Grow(2)
	defer close(held)
	h := l.Hosts[0]
	for _, name := range []string{"one", "two", "three"} {
		h.Run(name, 64<<20)
	}
	_, err := h.Migrate(t.Context(), "two", api.MigrateRequest{Mode: cluster.ModeOffline})
	agenttest.Must(t, err)
	agenttest.Eventually(t, "the list is right", func() error {
		all, err := h.Containers(t.Context())
		agenttest.Must(t, err)
		list, err := h.List(t.Context())
		agenttest.Must(t, err)
		var want []api.ContainerSummary
		for _, c := range all {
			want = append(want, c.Summary())
		}
		if len(want) != 3 || want[1].Progress == nil || !reflect.DeepEqual(list, want) {
			return fmt.Errorf("the list is %+v, the containers are %+v", list, want)
		}
		return nil
	})
}
