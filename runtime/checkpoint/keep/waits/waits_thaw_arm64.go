package waits

// Thaw implements runtime.Waits. An interrupted call has lost its first argument here, so it returns EINTR.
func (*waits) Thaw(_ []int, thaw func() error) error { return thaw() }
