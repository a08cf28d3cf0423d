package view

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// shortID returns a prefix of a backup's ID, which every command accepts.
func shortID(id string) string { return id[:min(len(id), 8)] }

// BackupSubject returns the name of a container, or describes the cluster's state if the name is empty.
func BackupSubject(name string) string { return cmp.Or(name, "the cluster's state") }

func backupOf(b api.Backup) string {
	if b.Kind == cluster.BackupOfCluster {
		return "(cluster)"
	}
	return cluster.Qualify(b.Project, b.Name)
}

func Backups(list []api.Backup) View {
	v := View{
		Header: []string{"ID", "NAME", "CTID", "TIME", "SIZE", "TARGET", "SCHEDULE", "HOST"}, WideColumns: 1,
		Optional: []string{"SCHEDULE", "TARGET"},
	}
	for _, b := range list {
		v.Names = append(v.Names, b.ID)
		v.Rows = append(v.Rows,
			[]string{
				shortID(b.ID), backupOf(b), Dash(backupCTID(b)), Time(b.Time), Size(b.Bytes), b.Target,
				Dash(b.Schedule), Dash(b.Host),
			})
	}
	return v
}

func backupCTID(b api.Backup) string {
	if b.Container == 0 {
		return ""
	}
	return strconv.Itoa(b.Container)
}

func Backup(b api.Backup) View {
	return View{Names: []string{b.ID}, Fields: []string{
		"id", b.ID, "kind", string(b.Kind), "name", b.Name, "project", b.Project, "ctid", backupCTID(b), "host", b.Host,
		"time", Time(b.Time),
		"size", Size(b.Bytes), "target", b.Target, "schedule", b.Schedule, "cluster", b.Cluster,
	}}
}

func BackupTargets(list []api.BackupTarget) View {
	v := View{
		Header: []string{"NAME", "URL", "ADDED", "DAMAGE", "REPOSITORY"}, WideColumns: 1, Optional: []string{"ADDED"},
	}
	for _, t := range list {
		v.Names = append(v.Names, t.Name)
		damage := "-"
		if !t.Damaged.IsZero() {
			damage = "FOUND " + Time(t.Damaged)
		}
		v.Rows = append(v.Rows, []string{t.Name, Dash(t.URL), Time(t.Created), damage, Dash(t.Repository)})
	}
	return v
}

// lastBackup describes a container's last successful backup, and a later failure.
func lastBackup(s cluster.BackupStatus) string {
	var lines []string
	if s.ID != "" {
		lines = append(lines, fmt.Sprintf("%s, %s in %s", Time(s.Time), shortID(s.ID), s.Target))
	}
	if s.Error != "" {
		lines = append(lines, fmt.Sprintf("FAILED at %s: %s", Time(s.Failed), s.Error))
	}
	return strings.Join(lines, "\n")
}

// BackupTitle names an operation on backups, as in "backup of web".
func BackupTitle(op api.Operation) string {
	job := cmp.Or(op.Backup, &cluster.BackupJob{})
	switch op.Kind {
	case cluster.OpBackup:
		return "backup of " + BackupSubject(job.Name)
	case cluster.OpRestore:
		return "restore of " + job.Name
	case cluster.OpRestoreCluster:
		return "restore of the cluster"
	case cluster.OpVerify:
		return "verification of " + job.Target
	case cluster.OpPrune:
		return "deletion of backups in " + job.Target
	}
	return "backup to " + job.Target
}

// BackupNotes lists what an operation on backups and its items have left out or changed.
func BackupNotes(op api.Operation) []string {
	job := op.Backup
	notes := Strings(job.Notes, func(note string) string { return cmp.Or(job.Name, "note") + ": " + note })
	for _, item := range job.Items {
		notes = append(notes, Strings(item.Notes,
			func(note string) string { return BackupSubject(item.Name) + ": " + note })...)
	}
	return notes
}

// BackupResult describes what an operation on backups has achieved. Its names are the new backups or containers.
func BackupResult(op api.Operation) View {
	job := op.Backup
	r := op.Backup.Result
	say := func(names []string, format string, args ...any) View {
		return View{Names: names, Prose: fmt.Sprintf(format, args...) + "\n"}
	}
	isExport := op.Kind == cluster.OpBackup && job.Target == ""
	switch {
	case len(job.Items) > 0:
		return backupItems(op)
	case op.Status != cluster.OpDone || isExport:
		return View{}
	case op.Kind == cluster.OpBackup && op.Container == 0:
		return say([]string{job.ID}, "backed up the cluster's state to %s as %s", job.Target, shortID(job.ID))
	case op.Kind == cluster.OpBackup:
		return say([]string{job.ID}, "backed up %s to %s as %s: %s, %s added, paused for %s",
			job.Name, job.Target, shortID(job.ID), cluster.Bytes(r.Bytes), cluster.Bytes(r.Added), Millis(r.PauseMS))
	case op.Kind == cluster.OpRestore && op.From == "": // the users of a project see no hosts
		return say([]string{job.Name}, "restored %s (%d)", job.Name, op.Container)
	case op.Kind == cluster.OpRestore:
		return say([]string{job.Name}, "restored %s (%d) on %s", job.Name, op.Container, op.From)
	case op.Kind == cluster.OpRestoreCluster:
		return say(nil, "restored the cluster's state; it has no containers to restore")
	case op.Kind == cluster.OpPrune:
		return say(job.Remove, "deleted %s in %s", Count(r.Backups, "backup"), job.Target)
	case op.Kind == cluster.OpVerify && job.ReadData:
		return say([]string{job.Target}, "verified %s in %s: all data is intact", Count(r.Backups, "backup"),
			job.Target)
	case op.Kind == cluster.OpVerify:
		return say([]string{job.Target}, "verified %s in %s: no data is missing; its contents were not read",
			Count(r.Backups, "backup"), job.Target)
	}
	return say(nil, "there was nothing to back up")
}

func backupItems(op api.Operation) View {
	v := View{Header: []string{"NAME", "BACKUP", "STATUS"}}
	for _, item := range op.Backup.Items {
		status := cmp.Or(string(item.Status), "waiting")
		switch {
		case item.Error != "":
			status += ": " + item.Error
		case item.Status == cluster.OpDone && op.Kind == cluster.OpRestoreCluster:
			v.Names = append(v.Names, item.Name)
		case item.Status == cluster.OpDone && item.Backup != "":
			v.Names = append(v.Names, item.Backup)
		}
		v.Rows = append(v.Rows, []string{cmp.Or(item.Name, "(cluster)"), Dash(shortID(item.Backup)), status})
	}
	return v
}
