package cluster

// FreesRoom says whether a command frees room on a disk, or reports or ends something that has begun. No others are taken
// while the disk under the only log is full.
func FreesRoom(c Command) bool {
	switch c := c.(type) {
	case TrashContainer, RemoveContainer, DropTemplate, TemplateOff, DropVolume, ReportContainer, ReportVerdict, TemplateOn, UpdateHost,
		BeginMigration, CommitMigration, AbortMigration, FinishMigration, EndTask, StepPlan, EndPlan,
		ReportData, TickTrash:
		return true
	case SetDesired:
		return c.Desired == WantStopped || c.Desired == WantDestroyed
	case BeginTask:
		return c.Operation.Kind == OpDropSnapshot
	}
	return false
}
