package runtime

// Stager lets a restore take over memory that was written before it began.
type Stager interface {
	// Stage returns the stage of the CRIU that Ready has started for a restore. Limit is how many bytes of memory the
	// container may use, or 0.
	Stage(ct Checkpoint, images string, limit int64) (Stage, error)
}

// StageAreas is how many areas a Stage has. Area 0 is for the private memory of all processes, in pieces of 2 MiB that
// each belong to one process. Each other area is for one shared memory segment, at the segment's own offsets.
const StageAreas = 9

// Stage is memory of a waiting CRIU. The restore takes pages from there instead of reading them from the images. The
// images must be complete nevertheless: the restore may decline any page, and a second restore has no stage.
type Stage interface {
	// Size returns how many bytes may be staged. It is 0 if the kernel cannot move staged pages.
	Size() int64
	// Charge sets whether new pages count toward the container's memory. It must be on for the first Write to a page,
	// and off for the restore.
	Charge(on bool) error
	// Write writes whole pages.
	Write(area int, offset uint64, data []byte) error
	// Discard turns pages of shared memory into holes.
	Discard(area int, offset, length uint64) error
	// Offer tells the restore which pages have their final content. No Write may follow.
	Offer(runs []StagedRun) error
	// Close frees the memory, unless a restore has taken it over. It is idempotent.
	Close()
}

// StagedRun is a run of staged pages. Addresses, offsets and lengths are in bytes.
type StagedRun struct {
	Area    int
	Owner   uint64 // the PID inside the container, or the ID of the shared memory
	Address uint64 // in the process or in the shared memory
	Offset  uint64 // in the area
	Length  uint64
}
