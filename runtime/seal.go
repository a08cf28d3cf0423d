package runtime

// Seal is what the kernel says about a file or block device that nothing writes to. If a later seal matches it, the
// data has not changed, except by a fault of the hardware. The zero value matches nothing.
type Seal struct {
	// Stamp changes with every write through this kernel's file system or device.
	Stamp string `json:"stamp"`
	// Mount changes when a program may have reached the data in another way, such as fsck while the file system was not
	// mounted. It has a meaning only during the boot with the ID Boot.
	Mount string `json:"mount,omitempty"`
	Boot  string `json:"boot"`
}

// IsZero reports whether s is the zero value.
func (s Seal) IsZero() bool { return s == Seal{} }

// Matches reports whether a later seal of the same image shows no change.
func (s Seal) Matches(now Seal) bool {
	if s.IsZero() || s.Stamp != now.Stamp {
		return false
	}
	return s.Boot != now.Boot || s.Mount == now.Mount
}
