package command

import (
	"context"
	"slices"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

// IdleSchedules returns a function that reports whether a schedule selects no container. It reports false for a
// schedule that it cannot judge.
func IdleSchedules(ctx context.Context, cl *client.Client) func(api.Schedule) bool {
	containers, err := cl.Containers(ctx)
	return func(s api.Schedule) bool {
		selector := cluster.Selector{Project: s.Project, Labels: s.Labels}
		coversProject := cl.SelectedProject() == "" || cl.SelectedProject() == s.Project
		complete := err == nil && coversProject
		return complete && !slices.ContainsFunc(containers, func(c api.Container) bool {
			return selector.Matches(&cluster.Container{
				Project: cluster.StoredProject(c.Project), Spec: cluster.Spec{Labels: c.Labels},
			})
		})
	}
}
