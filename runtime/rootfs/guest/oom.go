package guest

import (
	"fmt"

	"github.com/vzcluster/vzcluster/runtime"
)

// OOMFiles returns the setting with which the OOM killer chooses a service before systemd, from the service's start.
// The kernel exempts only the init of the host.
func OOMFiles(spec runtime.Spec, score int) []File {
	if !spec.Systemd {
		return nil
	}
	return []File{{
		Name:    "run/systemd/system.conf.d/00-vzcluster-oom.conf",
		Content: fmt.Sprintf("%s[Manager]\nDefaultOOMScoreAdjust=%d\n", header, score),
		Mode:    0o644,
	}}
}
