package cluster

import (
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// Duration is a length of time, such as "30s" or "1h30m". A request may also give days, as in "7d", or a number of
// seconds.
type Duration time.Duration

// String returns the duration in the syntax of time.ParseDuration.
func (d Duration) String() string { return time.Duration(d).String() }

// MarshalJSON implements json.Marshaler.
func (d Duration) MarshalJSON() ([]byte, error) { return json.Marshal(d.String()) }

// UnmarshalJSON implements json.Unmarshaler.
func (d *Duration) UnmarshalJSON(b []byte) error {
	text := string(b)
	if text == "null" {
		return nil
	}
	_ = json.Unmarshal(b, &text) // a number stays as it is
	if strings.Trim(text, "0123456789.") == "" {
		text += "s"
	}
	parsed, err := ParseDuration(text)
	if err != nil {
		return fmt.Errorf(`invalid duration %s; use for example "30s" or "1h"`, b)
	}
	*d = Duration(parsed)
	return nil
}

// Millis is a length of time. It counts milliseconds in Go, and is a Duration in JSON.
type Millis int64

// Duration converts m.
func (m Millis) Duration() time.Duration { return time.Duration(m) * time.Millisecond }

// MarshalJSON implements json.Marshaler.
func (m Millis) MarshalJSON() ([]byte, error) { return Duration(m.Duration()).MarshalJSON() }

// UnmarshalJSON implements json.Unmarshaler.
func (m *Millis) UnmarshalJSON(b []byte) error {
	var d Duration
	if err := d.UnmarshalJSON(b); err != nil {
		return err
	}
	*m = Millis(time.Duration(d).Milliseconds())
	if *m == 0 && d > 0 {
		return fmt.Errorf("invalid duration %s; use at least 1ms", b)
	}
	return nil
}

// Millicores is CPU time. It counts millicores in Go, and cores in JSON, such as 0.5.
type Millicores int64

// MarshalJSON implements json.Marshaler.
func (c Millicores) MarshalJSON() ([]byte, error) {
	return strconv.AppendFloat(nil, float64(c)/1000, 'f', -1, 64), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (c *Millicores) UnmarshalJSON(b []byte) error {
	if string(b) == "null" {
		return nil
	}
	n, err := ParseCPUs(strings.Trim(string(b), `"`))
	*c = Millicores(n)
	return err
}

// ParseSize parses a size on a disk. It is like ParseBytes, but rejects a bare number below 1 MiB, where the unit was
// probably forgotten, and suggests the unit.
func ParseSize(s string) (int64, error) { return parseWithUnit(s, 1024) }

// ParseMemory is like ParseSize for a size of memory.
func ParseMemory(s string) (int64, error) { return parseWithUnit(s, 64) }

// ParseDiskRate is like ParseSize for bytes per second.
func ParseDiskRate(s string) (int64, error) { return parseWithUnit(s, 0) }

// parseWithUnit suggests G for a bare number below gigabytesBelow, and M for a larger one.
func parseWithUnit(s string, gigabytesBelow float64) (int64, error) {
	if !lacksUnit(s) {
		return ParseBytes(s)
	}
	unit := "M"
	if number, _ := parseDecimal(s); number < gigabytesBelow {
		unit = "G"
	}
	return 0, fmt.Errorf("%s bytes is too small; did you mean %[1]s%s?", s, unit)
}

// lacksUnit reports whether s is a bare number that is too small to be meant as bytes.
func lacksUnit(s string) bool {
	number, err := parseDecimal(s)
	return err == nil && number > 0 && number < 1<<20
}

// ParseCPUs reads cores, such as 2, 0.5 or 500m, into thousandths of a core.
func ParseCPUs(s string) (int64, error) {
	number, milli := strings.CutSuffix(s, "m")
	f, err := parseDecimal(number)
	if milli {
		f /= 1000
	}
	if err != nil || f > 1<<20 {
		return 0, fmt.Errorf("invalid number of cores %q; use for example 1 or 0.5", s)
	}
	if f > 0 && f < 0.0005 { // it would be rounded to 0, which means unlimited
		return 0, fmt.Errorf("%s cores are too few; use at least 0.001", s)
	}
	return int64(math.Round(f * 1000)), nil
}

// parseDecimal parses a plain decimal number. It rejects other Go syntax such as 1e3, 0x10, inf and 1_0.
func parseDecimal(s string) (float64, error) {
	if strings.Trim(s, "0123456789.") != "" {
		return 0, strconv.ErrSyntax
	}
	return strconv.ParseFloat(s, 64)
}

// ParseRate parses bits per second, such as 100mbit, or bytes per second in the syntax of ParseSize.
func ParseRate(s string) (BitRate, error) {
	text := strings.TrimSuffix(strings.ToLower(s), "/s")
	for unit, factor := range map[string]float64{"kbit": 1e3, "mbit": 1e6, "gbit": 1e9} {
		if number, ok := strings.CutSuffix(text, unit); ok {
			f, err := parseDecimal(number)
			if err != nil || f*factor > 1<<60 {
				return 0, fmt.Errorf("invalid rate %q; use for example 100mbit", s)
			}
			return BitRate(math.Round(f * factor)), nil
		}
	}
	if lacksUnit(text) {
		return 0, fmt.Errorf("invalid rate %q; did you mean %smbit, or %[2]sM for bytes per second?", s, text)
	}
	n, err := ParseBytes(text)
	if err != nil || n > 1<<57 {
		return 0, fmt.Errorf("invalid rate %q; use for example 100mbit, or 12M for bytes per second", s)
	}
	return BitRate(8 * n), nil
}

// ParseDuration reads 90s, 2m, 1h30m; plain numbers are seconds.
func ParseDuration(s string) (time.Duration, error) {
	if n, err := strconv.ParseUint(s, 10, 31); err == nil {
		return time.Duration(n) * time.Second, nil
	}
	if n, err := strconv.ParseUint(strings.TrimSuffix(s, "d"), 10, 16); err == nil {
		return time.Duration(n) * 24 * time.Hour, nil
	}
	d, err := time.ParseDuration(s)
	if err != nil || d < 0 {
		return 0, fmt.Errorf("invalid duration %q; use for example 30s, 1h or 7d", s)
	}
	return d, nil
}

// ParseDowntime parses a downtime. It requires a unit, because a bare number could mean seconds or milliseconds.
func ParseDowntime(s string) (time.Duration, error) {
	d, err := time.ParseDuration(s)
	if err != nil || d < time.Millisecond {
		return 0, fmt.Errorf("invalid downtime %q; use at least 1ms and include the unit, for example 300ms or 2s", s)
	}
	return d, nil
}
