package worker

import (
	"fmt"
	"net/http"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// RunningCTID returns the CTID of a request, or an error for the user if that container does not run on this host.
func RunningCTID(r *http.Request, host Inspector, s *cluster.State) (int, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return 0, err
	}
	if st, err := host.Status(id); err != nil || st.Running {
		return id, err
	}
	name, ref := strconv.Itoa(id), fmt.Sprintf("container %d", id)
	if c := s.Container(id); c != nil {
		name, ref = c.Name, c.Ref()
	}
	return 0, api.Errorf(api.CodeConflict, "start it with 'vzcluster start "+name+"'", "%s is not running", ref)
}
