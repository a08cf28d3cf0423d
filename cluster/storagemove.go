package cluster

import "slices"

// InStorage returns the record that a container has once its layer and the volumes with these sources are in the named
// storage pool. It returns c itself if that changes nothing, or if the name is empty.
func (c *Container) InStorage(name string, volumes []string) *Container {
	if name == "" {
		return c
	}
	moved := *c
	moved.Storage = StoredStorage(name)
	moved.Mounts = slices.Clone(c.Mounts)
	for i, m := range moved.Mounts {
		if m.Managed() && slices.Contains(volumes, m.Source) {
			moved.Mounts[i].Storage = moved.Storage
		}
	}
	if moved.Storage == c.Storage && slices.Equal(moved.Mounts, c.Mounts) {
		return c
	}
	return &moved
}

// MovesDisks reports whether the operation is a result of the command migrate.
func (k OperationKind) MovesDisks() bool { return k == OpMigrate || k == OpMoveStorage }

// Since implements Leveled.
func (k OperationKind) Since() Level {
	switch k {
	case OpMoveStorage, OpClones, OpMount, OpUnmount:
		return 3
	}
	return FirstLevel
}
