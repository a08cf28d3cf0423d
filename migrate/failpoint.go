package migrate

import "io/fs"

// Failpoint names a step of a migration at which tests can inject a failure.
type Point string

// Failpoints of the source, the target and the disk.
const (
	PointSourcePreflight   Point = "source.preflight"
	PointSourceHello       Point = "source.hello"
	PointSourceCopy        Point = "source.copy"
	PointSourcePrepare     Point = "source.prepare"
	PointSourceMemory      Point = "source.memory"
	PointSourcePredict     Point = "source.predict"
	PointSourceFreeze      Point = "source.freeze"
	PointSourceFrozen      Point = "source.frozen"
	PointSourceDump        Point = "source.dump"
	PointSourceDelta       Point = "source.delta"
	PointSourceImages      Point = "source.images"
	PointSourceAssert      Point = "source.assert"
	PointSourceAllow       Point = "source.allow"
	PointSourceResumed     Point = "source.resumed"
	PointSourceEnd         Point = "source.end"
	PointSourceFinish      Point = "source.finish"
	PointSourceFinished    Point = "source.finished"
	PointSourceRollback    Point = "source.rollback"    // the abort is recorded
	PointSourceRollForward Point = "source.rollforward" // the commit came before the abort
	PointSourceRolledBack  Point = "source.rolledback"  // the container has resumed on the source
	PointSourceLost        Point = "source.lost"        // the container is about to be started from disk
	PointSourceRestarted   Point = "source.restarted"
	PointSourceMarked      Point = "source.marked"  // the source marker is on disk
	PointSourceRecover     Point = "source.recover" // recovery starts
	PointSourceSettled     Point = "source.settled" // the previous agent's CRIU has exited
	PointTargetHello       Point = "target.hello"
	PointTargetCopy        Point = "target.copy"
	PointTargetPrepare     Point = "target.prepare"
	PointTargetMemory      Point = "target.memory"
	PointTargetDelta       Point = "target.delta"
	PointTargetImages      Point = "target.images"
	PointTargetRestore     Point = "target.restore"
	PointTargetFill        Point = "target.fill"    // restored except for part of the memory
	PointTargetFilling     Point = "target.filling" // little enough memory is left to request the commit
	PointTargetHeld        Point = "target.held"
	PointTargetPostCopy    Point = "target.postcopy" // post-copy: the copy runs without most of its memory
	PointTargetComplete    Point = "target.complete" // post-copy: the memory is complete; the source does not know yet
	PointTargetSynced      Point = "target.synced"   // the layer is on disk
	PointTargetCommit      Point = "target.commit"
	PointTargetCommitted   Point = "target.committed"
	PointTargetResuming    Point = "target.resuming" // recorded in the journal
	PointTargetResumed     Point = "target.resumed"
	PointTargetCleared     Point = "target.cleared"  // leftovers of an earlier attempt are gone
	PointTargetPrepared    Point = "target.prepared" // recorded in the journal
	PointTargetReported    Point = "target.reported" // the source was told that the copy has resumed
	PointTargetFinished    Point = "target.finished"
	PointTargetDiscard     Point = "target.discard" // the copy is about to be removed
	PointTargetDiscarded   Point = "target.discarded"
	PointTargetRecover     Point = "target.recover" // recovery starts
	PointTargetSettled     Point = "target.settled" // recovery knows the outcome
	PointTargetRecovered   Point = "target.recovered"
	PointTargetRetry       Point = "target.retry" // the checkpoint is restored again
	PointDiskWritten       Point = "disk.written" // a file's content is durable, its name may not be
	PointDiskRenamed       Point = "disk.renamed"
	PointDiskNamed         Point = "disk.named" // the names in a directory are durable
	PointDiskSynced        Point = "disk.synced"
	PointDiskRemoved       Point = "disk.removed"
)

// Failpoints returns the failpoints that every successful live migration passes.
func Points() []Point {
	return []Point{
		PointSourcePreflight, PointSourceHello, PointSourceCopy, PointSourcePrepare, PointSourceMemory,
		PointSourcePredict, PointSourceFreeze, PointSourceFrozen, PointSourceDump, PointSourceDelta,
		PointSourceImages, PointSourceAssert, PointSourceAllow, PointSourceResumed, PointSourceEnd,
		PointSourceFinish, PointSourceFinished, PointTargetHello, PointTargetCleared, PointTargetCopy,
		PointTargetPrepare, PointTargetPrepared, PointTargetMemory, PointTargetDelta, PointTargetImages,
		PointTargetRestore, PointTargetFill, PointTargetHeld, PointTargetSynced, PointTargetCommit,
		PointTargetCommitted, PointTargetResuming, PointTargetResumed, PointTargetReported,
	}
}

// Hook is called at each failpoint. An error fails the step. A nil Hook does nothing.
type Hook func(p Point, operation string) error

func (h Hook) at(p Point, operation string) error {
	if h == nil {
		return nil
	}
	return h(p, operation)
}

// Disk wraps d so that it calls h after every sync, rename and removal.
func (h Hook) Disk(d Disk) Disk {
	if h == nil {
		return d
	}
	return hookedDisk{d, h}
}

type hookedDisk struct {
	Disk
	hook Hook
}

// after calls h if err is nil. The operation is empty because a disk does not know it.
func (h Hook) after(p Point, err error) error {
	if err != nil {
		return err
	}
	return h.at(p, "")
}

func (d hookedDisk) Open(name string, flag int, perm fs.FileMode) (File, error) {
	f, err := d.Disk.Open(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return hookedFile{f, d.hook}, nil
}

func (d hookedDisk) Rename(from, to string) error {
	return d.hook.after(PointDiskRenamed, d.Disk.Rename(from, to))
}

func (d hookedDisk) RemoveAll(name string) error {
	return d.hook.after(PointDiskRemoved, d.Disk.RemoveAll(name))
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
	p := PointDiskWritten
	if st.IsDir() {
		p = PointDiskNamed
	}
	return f.hook.after(p, f.File.Sync())
}

func (f hookedFile) SyncAll() error { return f.hook.after(PointDiskSynced, f.File.SyncAll()) }
