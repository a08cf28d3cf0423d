package confine

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// checkRestore admits the settings of a backup that the caller could give to a new container, or that the replaced
// container has now. The caller may have written the manifest. It sets begin.Base, so that the commit fails if the
// restore would no longer replace that container.
func (p *policy) checkRestore(begin *state.BeginRestore) error {
	if err := p.checkFields(begin.Options, cluster.RestoreOptions{}); err != nil {
		return err
	}
	s := p.state()
	c := begin.Manifest.Container
	base := &cluster.Container{Spec: setting.Defaults()}
	original := begin.Original(s)
	// what a failed restore leaves is a second copy of the settings
	if original != nil && original.Desired != cluster.WantDestroyed {
		base = original
		begin.Base = original.ID
	}
	var ports []cluster.PublishedPort // a copy gets none, and a replacement those of the original
	if original == nil && !begin.IsCopy() {
		ports = c.Ports
	}
	settings := c.Spec
	settings.FilterExceptions = base.FilterExceptions // the state ignores those of the backup
	withoutScripts := begin.Options.NoScripts || len(c.Scripts) == 0
	var err error
	switch {
	case begin.Operation.Backup.Target != "" && reachesHost(c): // the caller could not read its files before
		err = p.checkEnter(c)
	case len(begin.HostMounts()) > 0:
		err = p.deny("mount a directory of a host (--unbind leaves it out)")
	case !withoutScripts && !maps.Equal(c.Scripts, base.Scripts):
		err = p.deny("set action scripts (--no-scripts leaves them out)")
	case withoutScripts && len(base.Scripts) > 0 && !base.InTrash():
		err = p.deny("remove the action scripts of " + base.Ref())
	case base.Disabled:
		err = p.deny("replace " + base.Ref() + ", which is disabled")
	case p.caller.Confined && slices.ContainsFunc(begin.Manifest.DataVolumes(),
		func(v cluster.Volume) bool { return v.Size == 0 && !hasUnlimited(base, v.Name) }):
		err = p.deny("create a volume without a size limit")
	}
	err = cmp.Or(err, p.checkRestoredFiles(begin, original),
		p.checkEnter(base), p.checkFeatures(base.Features, c.Features), p.checkPorts(ports),
		p.checkSharedVolumes(begin), p.checkRecord(&cluster.Container{}, c.Text, c.Labels, ports),
		p.checkSpec(base.WithoutMACs(), settings.WithoutMACs()), // the state decides about MAC addresses
		p.checkSize("template's description",
			len(fmt.Sprint(begin.Manifest.Template.Init, begin.Manifest.Template.Prepared,
				begin.Manifest.Template.Image)), 0, 256<<10),
	)
	if e, ok := err.(*api.Error); ok {
		e.Message = fmt.Sprintf("cannot restore %s with its settings: %s", begin.Name(), e.Message)
	}
	return err
}

// checkReplaced lets a replaced container leave the trash only with settings that the caller could give to a new one.
// The restored container has taken over the others, so they would exist twice.
func (p *policy) checkReplaced(restore *state.RestoreContainer) error {
	c := p.state().Container(restore.ID)
	base := &cluster.Container{Spec: setting.Defaults()}
	if c == nil || !restore.Replaced || !p.caller.Confined {
		return nil
	}
	var err error
	switch {
	case len(c.Scripts) > 0:
		err = p.deny("set action scripts")
	case slices.ContainsFunc(c.Mounts, func(m cluster.Mount) bool { return !isHostMount(m) && m.Size == 0 }):
		err = p.deny("have another volume without a size limit")
	}
	err = cmp.Or(err, p.checkEnter(c), p.checkFeatures(nil, c.Features), p.checkSpec(base.Spec, c.WithoutMACs()))
	if e, ok := err.(*api.Error); ok {
		e.Message = fmt.Sprintf("cannot take %s out of the trash, because a restored container has taken over its "+
			"settings: %s", c.Ref(), e.Message)
	}
	return err
}

func hasUnlimited(c *cluster.Container, volume string) bool {
	return slices.ContainsFunc(c.Mounts, func(m cluster.Mount) bool { return m.Volume == volume && m.Size == 0 })
}

// checkSharedVolumes checks the existing volumes that a restored container mounts.
func (p *policy) checkSharedVolumes(begin *state.BeginRestore) error {
	var mounts []cluster.Mount
	for _, v := range begin.Manifest.Volumes {
		if begin.SharedVolume(p.state(), v) != nil {
			mounts = append(mounts, cluster.Mount{Volume: v.Name})
		}
	}
	return p.checkMounts(begin.Project(), mounts)
}

// checkExport refuses a backup file that would show the caller the text of action scripts.
func (p *policy) checkExport(c *cluster.Container) error {
	if len(c.Scripts) > 0 {
		return p.deny("export " + c.Ref() + ", because the file would contain its action scripts")
	}
	return p.checkEnter(c)
}

// filterJob removes what describes the hosts and the targets from an operation on backups.
func (p *policy) filterJob(op api.Operation) api.Operation {
	job := *op.Backup
	text := func(s string) string { return p.filterText(p.hideTargets(s)) }
	job.Serial = 0
	job.Notes = each(job.Notes, text)
	job.Items = each(job.Items, func(item cluster.BackupItem) cluster.BackupItem {
		item.Error = text(item.Error)
		item.Notes = each(item.Notes, text)
		return item
	})
	if job.Restore != nil {
		job.Restore = new(*job.Restore)
		job.Restore.Grants = "" // it would confirm a guess of an action script
	}
	op.Backup = &job
	return op
}

// hideTargets replaces a message that shows where a backup target is. The program that stores the backups may quote any
// part of the URL.
func (p *policy) hideTargets(text string) string {
	for _, t := range p.state().Backups().Targets() {
		place := t.URL
		if !t.IsDirectory() {
			_, place, _ = strings.Cut(place, ":")
			place = strings.TrimLeft(strings.TrimPrefix(strings.TrimPrefix(place, "https:"), "http:"), "/")
			place, _, _ = strings.Cut(place, "/")
			place, _, _ = strings.Cut(place[strings.LastIndex(place, "@")+1:], ":")
		}
		if place != "" && strings.Contains(text, place) {
			return "backup target " + t.Name + " cannot be used; ask an administrator of the cluster"
		}
	}
	return text
}
