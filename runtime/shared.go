package runtime

import "context"

// SharedDisks gives access to the disks in storage pools that several hosts see. Such a disk belongs to the host that
// has created it, and no other host ever mounts it. Another host takes a clone instead.
//
// A reference names a disk on every host. It has the form POOL/ID.
type SharedDisks interface {
	// Ref returns the reference of an image, or "" if it lies in a pool that is not shared. It does not use the pool.
	Ref(image string) (string, error)
	// Check returns an error unless this host could clone a disk now.
	Check(ctx context.Context, ref string) error
	// Clone creates or replaces each image with a clone of the disk that it maps to. Each clone has all writes that
	// were complete before the call, and may have some later ones.
	Clone(ctx context.Context, refs map[string]string) error
	// Seize is Clone for the disks of a host that may still write to them. It cuts that host off if the pool can. The
	// clones together have the state of one instant.
	Seize(ctx context.Context, refs map[string]string) error
	// DisksOf returns the disks that a removed host has left in a pool.
	DisksOf(ctx context.Context, pool, host string) ([]string, error)
	// Delete deletes such a disk.
	Delete(ctx context.Context, ref string) error
	// SetRelease names the function that allows the deletion of a disk by returning nil. Until then none is deleted.
	SetRelease(release func(ref string) error)
}
