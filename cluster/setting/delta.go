package setting

import (
	"errors"
	"math"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// AddToSize sets *value to old+delta, unless delta is 0. It fails with cluster.ErrInvalid if *value is already set or
// if the sum is negative. what names the size in errors.
func AddToSize(what string, value **int64, old, delta int64) error {
	switch {
	case delta == 0:
		return nil
	case *value != nil:
		return cluster.Refuse(cluster.ErrInvalid, "%s has both a new value and a delta; give only one of them", what)
	case delta > math.MaxInt64-old:
		return cluster.Refuse(cluster.ErrInvalid, "cannot add %s to %s: the result is too large",
			cluster.Bytes(delta), what)
	case old+delta < 0:
		return cluster.Refuse(cluster.ErrInvalid, "cannot subtract %s from %s, which is %s", cluster.Bytes(-delta),
			what, cluster.Bytes(old))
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
		return cluster.Refuse(cluster.ErrInvalid,
			"%s has no limit to add to or subtract from; give the size without + or -", what)
	case old+delta == 0:
		return cluster.Refuse(cluster.ErrInvalid, "cannot subtract %s from %s: nothing would remain; subtract less",
			cluster.Bytes(old), what)
	}
	return AddToSize(what, value, old, delta)
}

// ParseSizeChange parses a size, or a delta such as +5G or -1G, with a function such as cluster.ParseSize. value is nil
// for a delta.
func ParseSizeChange(s string, parse func(string) (int64, error)) (value *int64, delta int64, err error) {
	if !IsDelta(s) {
		n, err := parse(s)
		return &n, 0, err
	}
	delta, err = parse(s[1:])
	if err != nil { // without the sign, the suggestion would replace the size
		return nil, 0, errors.New(strings.Replace(err.Error(), "did you mean ", "did you mean "+s[:1], 1))
	}
	if s[0] == '-' {
		delta = -delta
	}
	return nil, delta, nil
}

// IsDelta reports whether a size starts with a sign.
func IsDelta(s string) bool { return strings.HasPrefix(s, "+") || strings.HasPrefix(s, "-") }
