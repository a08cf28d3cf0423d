package runtime

import "fmt"

// Footprint predicts how much memory a container needs after a restore. Processes share pages since a fork, and a
// restore can share only some of them again. All sizes are in bytes.
type Footprint struct {
	Limit int64 `json:"limit,omitempty"` // the container's memory limit; 0: none
	Used  int64 `json:"used,omitempty"`  // anonymous and shared memory in RAM now
	Sharing
}

// Sharing describes the copy-on-write pages of a container's processes. Sizes are in bytes.
type Sharing struct {
	// Shared is the memory that sharing saves now. A checkpoint is larger than Used by this much, and so is a container
	// after a post-copy migration.
	Shared int64 `json:"shared,omitempty"`
	// Copies is the part of Shared that every restore turns into copies.
	Copies int64 `json:"copies,omitempty"`
}

// Restored returns the memory in use after a restore.
func (f Footprint) Restored(postCopy bool) int64 {
	if postCopy {
		return f.Used + f.Shared
	}
	return f.Used + f.Copies
}

// Required returns the lowest memory limit that a restore is safe with. Copies may not fill the last 5 %: the kernel
// and the page cache need memory too.
func (f Footprint) Required(postCopy bool) int64 {
	restored := f.Restored(postCopy)
	return restored + min(restored-f.Used, restored/19)
}

// Problem says why a restore would exceed the memory limit, and what to do. Both are "" if it fits.
func (f Footprint) Problem(postCopy bool) (what, remedy string) {
	required := f.Required(postCopy)
	if f.Limit == 0 || required <= f.Limit {
		return "", ""
	}
	// The numbers are in the remedy, because a preflight result is published only if "what" is the same in two scans.
	what = "its processes would exceed the memory limit after a restore"
	if f.Used <= f.Limit {
		what += ", because pages that they share after a fork are restored as copies"
	}
	const step = 64 // MiB; the suggestion lets the container grow a little until the next try
	mib := required>>20 + 1
	return what, fmt.Sprintf("it needs %d MiB: raise the limit with 'vzcluster set CT --ram %dM'", mib,
		(mib/step+2)*step)
}
