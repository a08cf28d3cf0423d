package containers

import (
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestRequestKeepsToItsContainer(t *testing.T) {
	admitted := &cluster.Container{ID: 101, Project: "a", Status: cluster.Status{Created: time.Unix(1, 0)}}
	migrated, moved, successor := *admitted, *admitted, *admitted
	migrated.Host = "h2"
	moved.Project = "b"
	successor.Created = time.Unix(2, 0)
	if err := CheckSame(admitted, &migrated); err != nil {
		t.Error(err)
	}
	for _, now := range []*cluster.Container{nil, &moved, &successor} {
		if CheckSame(admitted, now) == nil {
			t.Errorf("it would clone %+v", now)
		}
	}
}
