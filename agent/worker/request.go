package worker

import (
	"fmt"
	"net/http"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// RunningCTID returns the CTID of a request, or an error for the user if that container does not run on this host.
func RunningCTID(r *http.Request, host Inspector, s *state.State) (int, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return 0, err
	}
	if st, err := host.Status(id); err != nil || st.Running {
		return id, err
	}
	return 0, errNotRunning(id, s.Container(id))
}

// errNotRunning advises a start only if one would help. c is nil if the replica does not have the container.
func errNotRunning(id int, c *cluster.Container) error {
	name := strconv.Itoa(id)
	ref := fmt.Sprintf("container %d", id)
	if c != nil {
		name = c.Key()
		ref = c.Ref()
		if c.InTrash() {
			return api.Errorf(api.CodeConflict, fmt.Sprintf("restore it with 'vzcluster trash restore %d'", id),
				"%s is in the trash", ref)
		}
		if c.State == cluster.Sleeping {
			return api.Errorf(api.CodeConflict, "wake it with 'vzcluster start "+name+"'", "%s is sleeping", ref)
		}
		if c.HighlyAvailable() && c.Desired == cluster.WantRunning && c.State != cluster.Failed {
			return api.Errorf(api.CodeConflict, "see 'vzcluster show "+name+"', and try again when it runs",
				"%s is not running: it is fenced, failing over, or starting", ref)
		}
	}
	return api.Errorf(api.CodeConflict, "start it with 'vzcluster start "+name+"'", "%s is not running", ref)
}
