package agent

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// The list matches the container records, in the same order, and includes migration progress.
func TestList(t *testing.T) {
	t.Parallel()
	held := make(chan struct{})
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}, fail: func(*cluster.Operation) string { <-held; return "it is over" }}
	l.grow(2)
	defer close(held)
	h := l.hosts[0]
	for _, name := range []string{"one", "two", "three"} {
		h.create(name, 64<<20)
	}
	_, err := h.Migrate(t.Context(), "two", api.MigrateRequest{Mode: cluster.ModeOffline})
	must(t, err)
	eventually(t, "the list is right", func() error {
		all, err := h.Containers(t.Context())
		must(t, err)
		list, err := h.List(t.Context())
		must(t, err)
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
