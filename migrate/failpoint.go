package migrate

import "io/fs"

// Failpoint names a step of a migration at which tests can inject a failure.
type Failpoint string

// Failpoints of the source, the target and the disk.
const (
	FailpointSourcePreflight   Failpoint = "source.preflight"
	FailpointSourceHello       Failpoint = "source.hello"
	FailpointSourceCopy        Failpoint = "source.copy"
	FailpointSourcePrepare     Failpoint = "source.prepare"
	FailpointSourceMemory      Failpoint = "source.memory"
	FailpointSourceRound       Failpoint = "source.round" // a memory round is sent, and writes are tracked
	FailpointSourcePredict     Failpoint = "source.predict"
	FailpointSourceFreeze      Failpoint = "source.freeze"
	FailpointSourceFrozen      Failpoint = "source.frozen"
	FailpointSourceDump        Failpoint = "source.dump"
	FailpointSourceDelta       Failpoint = "source.delta"
	FailpointSourceImages      Failpoint = "source.images"
	FailpointSourceAssert      Failpoint = "source.assert"
	FailpointSourceAllow       Failpoint = "source.allow"
	FailpointSourceResumed     Failpoint = "source.resumed"
	FailpointSourceEnd         Failpoint = "source.end"
	FailpointSourceFinish      Failpoint = "source.finish"
	FailpointSourceFinished    Failpoint = "source.finished"
	FailpointSourceRollback    Failpoint = "source.rollback"    // the abort is recorded
	FailpointSourceRollForward Failpoint = "source.rollforward" // the commit came before the abort
	FailpointSourceRolledBack  Failpoint = "source.rolledback"  // the container has resumed on the source
	FailpointSourceLost        Failpoint = "source.lost"        // the container is about to be started from disk
	FailpointSourceRestarted   Failpoint = "source.restarted"
	FailpointSourceMarked      Failpoint = "source.marked"  // the source marker is on disk
	FailpointSourceRecover     Failpoint = "source.recover" // recovery starts
	FailpointSourceSettled     Failpoint = "source.settled" // the previous agent's CRIU has exited
	FailpointTargetHello       Failpoint = "target.hello"
	FailpointTargetDisks       Failpoint = "target.disks" // a standby copy was taken, and the disks are not open yet
	FailpointTargetCopy        Failpoint = "target.copy"
	FailpointTargetPrepare     Failpoint = "target.prepare"
	FailpointTargetMemory      Failpoint = "target.memory"
	FailpointTargetDelta       Failpoint = "target.delta"
	FailpointTargetImages      Failpoint = "target.images"
	FailpointTargetRestore     Failpoint = "target.restore"
	FailpointTargetStage       Failpoint = "target.stage"
	FailpointTargetStaged      Failpoint = "target.staged" // the last memory pass has arrived
	FailpointTargetHeld        Failpoint = "target.held"
	FailpointTargetPostCopy    Failpoint = "target.postcopy" // post-copy: the copy runs without most of its memory
	// post-copy: the memory is complete; the source does not know yet
	FailpointTargetComplete  Failpoint = "target.complete"
	FailpointTargetSynced    Failpoint = "target.synced" // the layer is on disk
	FailpointTargetCommit    Failpoint = "target.commit"
	FailpointTargetCommitted Failpoint = "target.committed"
	FailpointTargetResuming  Failpoint = "target.resuming" // recorded in the journal
	FailpointTargetResumed   Failpoint = "target.resumed"
	FailpointTargetCleared   Failpoint = "target.cleared"  // leftovers of an earlier attempt are gone
	FailpointTargetPrepared  Failpoint = "target.prepared" // recorded in the journal
	FailpointTargetReported  Failpoint = "target.reported" // the source was told that the copy has resumed
	FailpointTargetFinished  Failpoint = "target.finished"
	FailpointTargetDiscard   Failpoint = "target.discard" // the copy is about to be removed
	FailpointTargetDiscarded Failpoint = "target.discarded"
	FailpointTargetRecover   Failpoint = "target.recover" // recovery starts
	FailpointTargetSettled   Failpoint = "target.settled" // recovery knows the outcome
	FailpointTargetRecovered Failpoint = "target.recovered"
	FailpointTargetRetry     Failpoint = "target.retry" // the checkpoint is restored again
	FailpointDiskWritten     Failpoint = "disk.written" // a file's content is durable, its name may not be
	FailpointDiskRenamed     Failpoint = "disk.renamed"
	FailpointDiskNamed       Failpoint = "disk.named" // the names in a directory are durable
	FailpointDiskSynced      Failpoint = "disk.synced"
	FailpointDiskRemoved     Failpoint = "disk.removed"
)

// Failpoints returns the failpoints that every successful live migration passes.
func Failpoints() []Failpoint {
	return []Failpoint{
		FailpointSourcePreflight, FailpointSourceHello, FailpointSourceCopy, FailpointSourcePrepare,
		FailpointSourceMemory,
		FailpointSourcePredict, FailpointSourceFreeze, FailpointSourceFrozen, FailpointSourceDump, FailpointSourceDelta,
		FailpointSourceImages, FailpointSourceAssert, FailpointSourceAllow, FailpointSourceResumed, FailpointSourceEnd,
		FailpointSourceFinish, FailpointSourceFinished, FailpointTargetHello, FailpointTargetCleared,
		FailpointTargetDisks, FailpointTargetCopy,
		FailpointTargetPrepare, FailpointTargetPrepared, FailpointTargetMemory, FailpointTargetDelta,
		FailpointTargetImages,
		FailpointTargetStage, FailpointTargetStaged, FailpointTargetRestore, FailpointTargetHeld, FailpointTargetSynced,
		FailpointTargetCommit,
		FailpointTargetCommitted, FailpointTargetResuming, FailpointTargetResumed, FailpointTargetReported,
	}
}

// Hook is called at each failpoint. An error fails the step. A nil Hook does nothing.
type Hook func(p Failpoint, operation string) error

func (h Hook) at(p Failpoint, operation string) error {
	if h == nil {
		return nil
	}
	return h(p, operation)
}

// Disk wraps d so that it calls h after every sync, rename and removal.
func (h Hook) Disk(d FileSystem) FileSystem {
	if h == nil {
		return d
	}
	return hookedDisk{d, h}
}

type hookedDisk struct {
	FileSystem
	hook Hook
}

// after calls h if err is nil. The operation is empty because a disk does not know it.
func (h Hook) after(p Failpoint, err error) error {
	if err != nil {
		return err
	}
	return h.at(p, "")
}

func (d hookedDisk) Open(name string, flag int, perm fs.FileMode) (File, error) {
	f, err := d.FileSystem.Open(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return hookedFile{f, d.hook}, nil
}

func (d hookedDisk) Rename(from, to string) error {
	return d.hook.after(FailpointDiskRenamed, d.FileSystem.Rename(from, to))
}

func (d hookedDisk) RemoveAll(name string) error {
	return d.hook.after(FailpointDiskRemoved, d.FileSystem.RemoveAll(name))
}

type hookedFile struct {
	File
	hook Hook
}

func (f hookedFile) Sync() error {
	st, err := f.Stat()
	if err != nil {
		return err
	}
	p := FailpointDiskWritten
	if st.IsDir() {
		p = FailpointDiskNamed
	}
	return f.hook.after(p, f.File.Sync())
}

func (f hookedFile) SyncAll() error { return f.hook.after(FailpointDiskSynced, f.File.SyncAll()) }
