package backup

import (
	"context"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// allowance is the number of backups, for each container of a project, up to which its users may make more in a target.
const allowance = 20

// checkAllowance limits the backups that a project's users make, because a full target would stop those of all
// projects.
func (c *Controller) checkAllowance(ctx context.Context, t *cluster.BackupTarget, more int) error {
	caller := rpc.CallerOf(ctx)
	if !caller.Confined {
		return nil
	}
	stored, err := c.List(ctx, t.Name, "")
	if err != nil {
		return err
	}
	const advice = "have an administrator of the project delete some with 'vzcluster backup rm'"
	s := c.Store.State()
	count, bytes := manualBackups(s, caller.Project, stored)
	if limit := allowance * int(max(s.Usage(caller.Project).Containers, 1)); count+more > limit {
		return api.Errorf(api.CodeQuota, advice,
			"project %s has %d backups in %s besides those of schedules, and may have %d", caller.Project, count,
			t.Name, limit)
	}
	if p := s.Project(caller.Project); p != nil && p.BackupQuota() > 0 && bytes >= p.BackupQuota() {
		return api.Errorf(api.CodeQuota, advice,
			"the backup quota of project %s is %s: %s in use in %s besides the backups of schedules",
			caller.Project, cluster.Bytes(p.BackupQuota()), cluster.Bytes(bytes), t.Name)
	}
	return nil
}

// manualBackups returns the number and the size of a project's stored and running backups that no schedule has started.
// A running one counts with the size of its container's disks.
func manualBackups(s *state.State, project string, stored []Entry) (count int, bytes int64) {
	templates := map[string]bool{} // a target stores each once
	for _, e := range stored {
		if e.Schedule != "" {
			continue
		}
		count++
		bytes += e.Bytes
		if !templates[e.Digest] {
			templates[e.Digest] = true
			bytes += e.TemplateBytes
		}
	}
	for _, op := range s.Backups().Active() {
		job := op.Backup
		if job.Project != project || job.Schedule != "" || op.Parent != "" {
			continue
		}
		count += max(len(job.Items), 1)
		if op.Task != nil {
			bytes += op.Task.Bytes
		}
		for _, item := range job.Items {
			if ct := s.Container(item.Container); ct != nil && item.Backup == "" {
				bytes += ct.BackupSpace()
			}
		}
	}
	return count, bytes
}
