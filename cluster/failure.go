package cluster

import "strings"

// Failure is the code of an operation's error, for the errors that the cluster acts on. It is empty for all others.
type Failure string

// The codes.
const (
	// FailureTrial means that a checkpoint was discarded, because its trial restore failed. Nothing has changed.
	FailureTrial Failure = "trial"
	// FailureProcessesEnded means that a switch or reinstall has kept the files of a container, but not its processes.
	FailureProcessesEnded Failure = "processes_ended"
	// FailureDowntime means that a task could not keep its downtime limit. Nothing has changed.
	FailureDowntime Failure = "downtime"
	// FailureSavedMemory means that a task needed running processes, and found them saved. Nothing has changed.
	FailureSavedMemory Failure = "saved_memory"
	// FailureDamaged means that a verification has found damage, rather than failed to run.
	FailureDamaged Failure = "damaged"
)

// Since implements Leveled.
func (Failure) Since() Level { return 3 }

// At returns the code that a host may report in a cluster of a level, because a report cannot raise the level.
func (f Failure) At(level Level) Failure {
	if level < f.Since() {
		return ""
	}
	return f
}

// uncodedFailures has the words that identify a failure in the records and log entries without a code. They are stored
// data, so they do not follow a change of the messages.
var uncodedFailures = map[Failure]string{
	FailureTrial:          "a trial restore of its memory failed",
	FailureProcessesEnded: "its processes have ended, so it boots again",
	FailureDamaged:        "the repository is damaged",
}

// FailedWith reports whether the operation has failed in a particular way.
func (op *Operation) FailedWith(f Failure) bool {
	if op.Failure != "" || uncodedFailures[f] == "" {
		return op.Failure == f
	}
	return strings.Contains(op.Error, uncodedFailures[f])
}
