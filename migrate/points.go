package migrate

import "io/fs"

// Point is the name of a step at which state can differ between the hosts; tests fail or kill at each of them.
type Point string

// The points of the source and of the target, in the order in which they are passed.
const (
	PointSourcePreflight Point = "source.preflight"
	PointSourceHello     Point = "source.hello"
	PointSourceCopy      Point = "source.copy"
	PointSourcePrepare   Point = "source.prepare"
	PointSourceMemory    Point = "source.memory"
	PointSourcePredict   Point = "source.predict"
	PointSourceFreeze    Point = "source.freeze"
	PointSourceFrozen    Point = "source.frozen"
	PointSourceDump      Point = "source.dump"
	PointSourceDelta     Point = "source.delta"
	PointSourceImages    Point = "source.images"
	PointSourceAssert    Point = "source.assert"
	PointSourceAllow     Point = "source.allow"
	PointSourceResumed   Point = "source.resumed"
	PointSourceEnd       Point = "source.end"
	PointSourceFinish    Point = "source.finish"
	PointSourceFinished  Point = "source.finished"
	PointSourceBack      Point = "source.back"    // only after a failure: the abort is committed
	PointSourceForward   Point = "source.forward" // only after a failure: the commit came first
	PointSourceWent      Point = "source.went"    // only after a failure: the container goes on here
	PointSourceLost      Point = "source.lost"    // only after a failure: it is about to be started from disk
	PointSourceRestarted Point = "source.restarted"
	PointSourceMarked    Point = "source.marked"  // on disk: this host has begun
	PointSourceRecover   Point = "source.recover" // only in an agent that takes over
	PointSourceSettled   Point = "source.settled" // and what the former one had started has ended
	PointTargetHello     Point = "target.hello"
	PointTargetCopy      Point = "target.copy"
	PointTargetPrepare   Point = "target.prepare"
	PointTargetMemory    Point = "target.memory"
	PointTargetDelta     Point = "target.delta"
	PointTargetImages    Point = "target.images"
	PointTargetRestore   Point = "target.restore"
	PointTargetFill      Point = "target.fill"    // restored, but for a part of its memory
	PointTargetFilling   Point = "target.filling" // so little of it is left that the commit may be asked for
	PointTargetHeld      Point = "target.held"
	PointTargetLacking   Point = "target.lacking" // post-copy: the copy runs, and most of its memory is not here
	PointTargetWhole     Point = "target.whole"   // post-copy: all of it is, and the source does not know yet
	PointTargetSynced    Point = "target.synced"  // the layer is on disk
	PointTargetCommit    Point = "target.commit"
	PointTargetCommitted Point = "target.committed"
	PointTargetResuming  Point = "target.resuming" // the journal says so
	PointTargetResumed   Point = "target.resumed"
	PointTargetCleared   Point = "target.cleared"  // what an earlier try left is gone
	PointTargetPrepared  Point = "target.prepared" // the journal says so
	PointTargetTold      Point = "target.told"     // the source knows that the copy goes on
	PointTargetFinished  Point = "target.finished"
	PointTargetDiscard   Point = "target.discard" // only after a failure: nothing of the copy may stay
	PointTargetDiscarded Point = "target.discarded"
	PointTargetRecover   Point = "target.recover" // only in an agent that takes over, or after a failure behind the first commit
	PointTargetSettled   Point = "target.settled" // and its fate is known
	PointTargetRecovered Point = "target.recovered"
	PointTargetAgain     Point = "target.again" // the checkpoint is restored a second time
	PointDiskWritten     Point = "disk.written" // a file's content is on disk, its name may not be
	PointDiskRenamed     Point = "disk.renamed"
	PointDiskNamed       Point = "disk.named" // the names in a folder are on disk
	PointDiskSynced      Point = "disk.synced"
	PointDiskRemoved     Point = "disk.removed"
)

// Points lists the points that every live migration without a fault passes.
func Points() []Point {
	return []Point{
		PointSourcePreflight, PointSourceHello, PointSourceCopy, PointSourcePrepare, PointSourceMemory, PointSourcePredict, PointSourceFreeze, PointSourceFrozen, PointSourceDump,
		PointSourceDelta, PointSourceImages, PointSourceAssert, PointSourceAllow, PointSourceResumed, PointSourceEnd,
		PointSourceFinish, PointSourceFinished, PointTargetHello, PointTargetCleared, PointTargetCopy, PointTargetPrepare,
		PointTargetPrepared, PointTargetMemory, PointTargetDelta, PointTargetImages, PointTargetRestore, PointTargetFill, PointTargetHeld, PointTargetSynced, PointTargetCommit,
		PointTargetCommitted, PointTargetResuming, PointTargetResumed, PointTargetTold,
	}
}

// Hook is called at each point of an operation; an error fails the step. Nil means none.
type Hook func(p Point, operation string) error

func (h Hook) at(p Point, operation string) error {
	if h == nil {
		return nil
	}
	return h(p, operation)
}

// Disk returns a disk that passes a point after everything that changes what a loss of power leaves.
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

// done passes a point if a step went well. A disk does not know whose operation it serves.
func (h Hook) done(p Point, err error) error {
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
	return d.hook.done(PointDiskRenamed, d.Disk.Rename(from, to))
}

func (d hookedDisk) RemoveAll(name string) error {
	return d.hook.done(PointDiskRemoved, d.Disk.RemoveAll(name))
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
	return f.hook.done(p, f.File.Sync())
}

func (f hookedFile) SyncAll() error { return f.hook.done(PointDiskSynced, f.File.SyncAll()) }
