package reconcile

import (
	"errors"
	"fmt"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// bootedDisks is what a boot has done with the disks of a container. It is zero after a resume.
type bootedDisks struct {
	LayerSpace int64  `json:"layer_space,omitempty"` // as in state.ReportContainer
	Problems   string `json:"problems,omitempty"`    // of the disks that were not resized or reserved
}

// add records a disk of c that the boot could not resize or reserve.
func (d *bootedDisks) add(c *cluster.Container, e runtime.DiskError) {
	disk, lack := "its disk", "keeps its former size"
	for _, m := range c.Mounts {
		if m.Source == e.Volume {
			disk = "volume " + m.Volume
		}
	}
	if errors.Is(e.Err, runtime.ErrNotReserved) {
		lack = "is not reserved"
	} else if e.Volume == "" {
		d.LayerSpace = 0
	}
	d.Problems = joinDetails(d.Problems, fmt.Sprintf("%s %s: %s", disk, lack, runtime.Explain(e.Err, c.Host)))
}

// completed returns the report that the container runs, with the result added.
func (d bootedDisks) completed(report state.ReportContainer) state.ReportContainer {
	if report.LayerSpace = d.LayerSpace; d.Problems != "" {
		report.Detail = joinDetails(report.Detail, cluster.StartedBut+d.Problems)
	}
	return report
}

func joinDetails(first, second string) string { return strings.TrimPrefix(first+"; "+second, "; ") }
