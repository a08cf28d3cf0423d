package cluster

// FreesSpace reports whether a command frees disk space, or reports on or finishes work in progress, or revokes access.
// Only such commands are accepted while the only voter's disk is full.
func FreesSpace(c Command) bool {
	switch c := c.(type) {
	case TrashContainer, RemoveContainer, DropTemplate, RemoveTemplateCopy, DropVolume, ReportContainer, ReportPreflight, AddTemplateCopy, UpdateHost,
		BeginMigration, CommitMigration, AbortMigration, FinishMigration, EndTask, StepPlan, EndPlan,
		EndBackup, FinishRestore, SkipBackupItem, ReportData, ReportDiskFault, TickTrash, RevokeAPIToken, DropUser, ReportCertificate, AdvanceRotation,
		ClaimFloating:
		return true
	case SetDesired:
		return c.Desired == WantStopped || c.Desired == WantDestroyed
	case BeginTask:
		return c.Operation.Kind == OpDropSnapshot
	}
	return false
}
