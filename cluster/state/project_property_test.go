package state

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"pgregory.net/rapid"

	"github.com/vzcluster/vzcluster/cluster"
)

// drawInProjects is like drawCommand. With projects set, it also changes quotas and puts objects into the project acme.
func drawInProjects(t *rapid.T, s *State, step int, projects bool) Command {
	if !projects {
		return drawCommand(t, s, step)
	}
	project := rapid.SampledFrom([]string{"acme", "acme", ""}).Draw(t, "project")
	if rapid.IntRange(0, 5).Draw(t, "about the project") == 0 {
		quota := func(name string, unit int64) *int64 {
			return new(rapid.SampledFrom([]int64{0, 0, 1, 2, 3}).Draw(t, name) * unit)
		}
		set := SetQuota{
			Project: project, Change: cluster.QuotaChange{
				Containers: quota("containers", 1), MilliCPU: quota("cpu", 1000), RAM: quota("ram", gib),
				Disk: quota("disk", 20*gib), Addresses: quota("addresses", 1),
			},
		}
		return rapid.SampledFrom([]Command{
			set, set, set, DropProject{"acme"}, AddProject{cluster.Project{Name: "acme"}},
		}).Draw(t, "project command")
	}
	switch c := drawCommand(t, s, step).(type) {
	case CreateContainer:
		c.Container.Project, c.Container.Network = project, []string{"", "", "inner"}[step%3]
		return c
	case CreateContainers:
		c.Specs[0].Project = project
		return c
	case AddVolume:
		c.Volume.Project, c.Volume.Size = project, c.Volume.Size*int64(step%2)*100
		return c
	case ResizeVolume:
		return ResizeVolume{cluster.Qualify(project, c.Name), c.Size * 100}
	case DropVolume:
		return DropVolume{cluster.Qualify(project, c.Name)}
	case PutTemplate:
		c.Template.Project, c.Template.Size = project, int64(step)*gib
		return c
	case DropTemplate:
		return DropTemplate{Name: cluster.Qualify(project, c.Name)}
	case AddNetwork:
		c.Network.Project = project
		return c
	case DropNetwork:
		return DropNetwork{cluster.Qualify(project, c.Name)}
	case BeginTask:
		c.Operation.Task.Bytes = int64(step) * gib
		return c
	case EndTask:
		c.Bytes = 50 * gib
		return c
	default:
		return c
	}
}

// checkProjects checks that every object has a project, and uses only what that project may use.
func checkProjects(t interface{ Errorf(string, ...any) }, s *State) {
	var owners []string
	for _, c := range s.Containers() {
		owners = append(owners, c.Project)
		for _, d := range c.Digests() {
			if of := s.TemplateOf(c, d); of == nil || of.Project != "" && of.Project != c.Project {
				t.Errorf("container %s has the template %+v", c.Key(), of)
			}
		}
		for _, nic := range c.AllNICs() {
			if n := s.Network(nic.Network); n == nil || n.Project != "" && n.Project != c.Project {
				t.Errorf("container %s is in the network %+v", c.Key(), n)
			}
		}
	}
	for _, v := range s.Volumes() {
		owners = append(owners, v.Project)
	}
	for _, m := range []map[string]*cluster.Template{s.templates, s.replaced} {
		for _, template := range m {
			owners = append(owners, template.Project)
		}
	}
	for _, n := range s.Networks() {
		owners = append(owners, n.Project)
	}
	if i := slices.IndexFunc(owners, func(p string) bool { return s.Project(p) == nil }); i >= 0 {
		t.Errorf("project %s has objects but does not exist", owners[i])
	}
}

// countedUsage counts from the records what a project uses, in the order of the fields of Usage.
func countedUsage(s *State, project string) (n [7]int64) {
	limit := func(sum, unlimited int, value int64) {
		if n[sum] += value; value == 0 {
			n[unlimited]++
		}
	}
	for _, c := range s.Containers() {
		if c.Project != project {
			continue
		}
		limit(3, 6, c.Limits.Disk)
		if n[3] += c.LayerSpace() - c.Limits.Disk; c.Desired == cluster.WantSuspended || c.State == cluster.Suspended {
			n[3] += c.Limits.RAM + c.Limits.Swap
		}
		for _, snap := range c.Snapshots {
			n[3] += snap.Bytes
		}
		if op := s.ActiveTask(c.ID); op != nil && op.Kind == cluster.OpSnapshot {
			n[3] += max(op.Task.Bytes, 1)
		}
		if n[4] += int64(len(c.BareAddresses())); !c.InTrash() {
			n[0], n[2] = n[0]+1, n[2]+c.Limits.RAM+c.Limits.Swap
			limit(1, 5, int64(c.Limits.MilliCPU))
		}
	}
	for _, v := range s.Volumes() {
		if v.Project == project && v.Managed() {
			limit(3, 6, v.Size)
		}
	}
	for _, m := range []map[string]*cluster.Template{s.templates, s.replaced} {
		for _, template := range m {
			if template.Project == project {
				n[3] += template.Size
			}
		}
	}
	return n
}

// checkQuotas checks that no command but the end of a snapshot or a suspend lets usage grow beyond a quota, and that no
// report of a host is refused because of a quota.
func checkQuotas(t *rapid.T, c Command, err error, old, s *State) {
	_, ended := c.(EndTask)
	if report, ok := c.(ReportContainer); ok {
		ended = report.State == cluster.Suspended
	}
	name := fmt.Sprintf("%T", c)
	if errors.Is(err, cluster.ErrQuota) &&
		(ended || strings.Contains(name, "Report") || strings.Contains(name, "Migration") ||
			strings.Contains(name, "Failover")) {
		t.Errorf("%T was refused: %v", c, err)
	}
	for _, p := range s.Projects() {
		was, now := countedUsage(old, cluster.StoredProject(p.Name)), countedUsage(s, cluster.StoredProject(p.Name))
		if u := s.Usage(p.Name); u != (cluster.Usage{
			Quota: cluster.Quota{
				Containers: now[0], MilliCPU: now[1], RAM: now[2], Disk: now[3], Addresses: now[4],
			},
			NoCPULimit: now[5], NoDiskLimit: now[6],
		}) {
			t.Errorf("project %s has the usage %+v, counted %v", p.Name, u, now)
		}
		q := p.Quota
		for i, quota := range []int64{q.Containers, q.MilliCPU, q.RAM, q.Disk, q.Addresses, q.MilliCPU, q.Disk} {
			if unlimited := i > 4; quota > 0 && now[i] > was[i] && (now[i] > quota || unlimited) && !ended {
				t.Errorf("%T raised the usage of %s from %v to %v, beyond %+v", c, p.Name, was, now, q)
			}
		}
	}
}
