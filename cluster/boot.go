package cluster

import (
	"cmp"
)

// OnBoot selects what happens to a container when its host boots.
type OnBoot string

// The values of OnBoot.
const (
	BootAsBefore OnBoot = ""    // start it if it was running
	BootYes      OnBoot = "yes" // always start it
	BootNo       OnBoot = "no"  // never start it
)

// MaxBootOrder limits the absolute value of Container.BootOrder.
const MaxBootOrder = 1000

func CheckBoot(c *Container) error {
	if c.OnBoot != BootAsBefore && c.OnBoot != BootYes && c.OnBoot != BootNo {
		return Refuse(ErrInvalid, "invalid onboot value %q; use yes, no or as-before", c.OnBoot)
	}
	if c.BootOrder < -MaxBootOrder || c.BootOrder > MaxBootOrder {
		return Refuse(ErrInvalid, "the boot order must be between -%d and %d, 0 is normal", MaxBootOrder, MaxBootOrder)
	}
	return cmp.Or(c.Restart.check(), c.SleepSettings.check(), c.Expires.Check())
}
