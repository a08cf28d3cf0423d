package capture

import (
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestCaptureEndsWithItsContainer(t *testing.T) {
	admitted := cluster.Container{ID: 101, Project: "acme"}
	admitted.Created = time.Unix(1, 0)
	for what, change := range map[string]func(*cluster.Container){
		"another container with its CTID": func(c *cluster.Container) { c.Created = time.Unix(2, 0) },
		"another project":                 func(c *cluster.Container) { c.Project = "rival" },
		"another host":                    func(c *cluster.Container) { c.Host = "host2" },
	} {
		now := admitted
		if change(&now); checkSame(&admitted, &now) == nil {
			t.Errorf("the capture continues with %s", what)
		}
	}
	renamed := admitted
	renamed.Name = "other"
	if checkSame(&admitted, nil) == nil || checkSame(&admitted, &renamed) != nil {
		t.Error("a capture must end with its container, and outlast its name")
	}
}
