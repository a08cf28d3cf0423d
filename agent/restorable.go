package agent

import (
	"context"
	"net/http"
	"path/filepath"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

type restorableRequest struct {
	Snapshot string `json:"snapshot,omitempty"` // "": the memory of the suspended container
	RAM      int64  `json:"ram"`                // the limit in bytes; the owner's replica may lag behind
}

// refuseRestore refuses a resume or a snapshot switch whose memory would exceed the container's limit.
func refuseRestore(ctx context.Context, m *member, c *cluster.Container, snapshot string) error {
	if m.down(ctx, c.Host) {
		return nil // the owner checks again before it restores
	}
	err := m.callOwner(ctx, c, api.RoutePeerRestorable, restorableRequest{Snapshot: snapshot, RAM: int64(c.Limits.RAM)})
	if api.CodeOf(err) != api.CodeRefused { // the owner may have just restarted; it checks again
		return nil
	}
	return err
}

func handleRestorable(m *member, _ http.ResponseWriter, r *http.Request) (any, error) {
	var req restorableRequest
	if err := readJSON(r, &req); err != nil {
		return nil, err
	}
	id, err := strconv.Atoi(r.PathValue("id"))
	if err != nil || req.Snapshot != "" && !filepath.IsLocal(req.Snapshot) {
		return nil, api.Errorf(api.CodeUsage, "", "bad CTID %q or snapshot %q", r.PathValue("id"), req.Snapshot)
	}
	images, action := m.deps.Engine.MemoryDir(id), "resume"
	if req.Snapshot != "" {
		images, action = filepath.Join(m.deps.Engine.Saved(id), snapshotsDir, req.Snapshot, memoryPart), "switch"
	}
	f, err := runtime.LoadFootprint(images, req.RAM)
	if what, remedy := f.Problem(false); what != "" {
		return nil, api.Errorf(api.CodeRefused, remedy, "cannot %s container %d: %s", action, id, what)
	}
	return struct{}{}, err
}
