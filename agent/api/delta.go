package api

import (
	"cmp"
	"math"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// SizeDeltas holds the bytes to add to sizes of a container, or to subtract if negative. The leader adds them to the
// values that it has, so concurrent requests all count.
type SizeDeltas struct {
	RAM       int64 `json:"ram,omitempty"`
	Swap      int64 `json:"swap,omitempty"`
	SoftRAM   int64 `json:"ram_soft,omitempty"`
	Disk      int64 `json:"disk,omitempty"`
	SoftDisk  int64 `json:"disk_soft,omitempty"`
	ReadRate  int64 `json:"read_rate,omitempty"`
	WriteRate int64 `json:"write_rate,omitempty"`
	Guarantee int64 `json:"guarantee,omitempty"`
}

// WithSizes returns the request with its deltas turned into values for the container c. It fails with CodeUsage if a
// size has both a value and a delta, or if AddToLimit or AddToSize fails.
func (r SetRequest) WithSizes(c *cluster.Container) (SetRequest, error) {
	d, l := r.Delta, c.Limits
	var guarantee *int64 // its delta replaces its value, because a client that changes one rule sends them all
	err := cmp.Or(
		AddToLimit("ram", &r.RAM, l.RAM, d.RAM),
		AddToSize("swap", &r.Swap, l.Swap, d.Swap),
		AddToLimit("ram-soft", &r.SoftRAM, l.SoftRAM, d.SoftRAM),
		AddToLimit("disk", &r.Disk, l.Disk, d.Disk),
		AddToLimit("disk-soft", &r.SoftDisk, l.SoftDisk, d.SoftDisk),
		AddToLimit("read-rate", &r.ReadRate, l.ReadRate, d.ReadRate),
		AddToLimit("write-rate", &r.WriteRate, l.WriteRate, d.WriteRate),
		AddToSize("guarantee", &guarantee, c.Rules.Guarantee, d.Guarantee),
	)
	if err == nil && d.Guarantee != 0 {
		rules := *cmp.Or(r.RulesOver(c.Rules), &c.Rules)
		rules.Guarantee = *guarantee
		r.Rules, r.someRules = &rules, nil
	}
	r.Delta = SizeDeltas{}
	return r, err
}

// AddToSize sets *value to old+delta, unless delta is 0. It fails with CodeUsage if *value is already set or if the sum
// is negative. what names the size in errors.
func AddToSize(what string, value **int64, old, delta int64) error {
	switch {
	case delta == 0:
		return nil
	case *value != nil:
		return Errorf(CodeUsage, "give only one of them", "%s has both a new value and a delta", what)
	case delta > math.MaxInt64-old:
		return Errorf(CodeUsage, "", "cannot add %s to %s: the result is too large", cluster.Bytes(delta), what)
	case old+delta < 0:
		return Errorf(CodeUsage, "", "cannot subtract %s from %s, which is %s", cluster.Bytes(-delta), what, cluster.Bytes(old))
	}
	*value = new(old + delta)
	return nil
}

// AddToLimit is like AddToSize for a size where 0 means no limit. A delta can neither create nor remove such a limit.
func AddToLimit(what string, value **int64, old, delta int64) error {
	switch {
	case delta == 0:
		return nil
	case old == 0:
		return Errorf(CodeUsage, "give the size without + or -", "%s has no limit to add to or subtract from", what)
	case old+delta == 0:
		return Errorf(CodeUsage, "subtract less", "cannot subtract %s from %s: nothing would remain", cluster.Bytes(old), what)
	}
	return AddToSize(what, value, old, delta)
}

// ParseSizeChange parses a size, or a delta such as +5G or -1G. value is nil for a delta.
func ParseSizeChange(s string) (value *int64, delta int64, err error) {
	if !IsDelta(s) {
		n, err := ParseSize(s)
		return &n, 0, err
	}
	if delta, err = ParseSize(s[1:]); s[0] == '-' {
		delta = -delta
	}
	return nil, delta, err
}

// IsDelta reports whether a size starts with a sign.
func IsDelta(s string) bool { return strings.HasPrefix(s, "+") || strings.HasPrefix(s, "-") }
