package api

import (
	"encoding/json"
	"fmt"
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
	if days, err := strconv.ParseUint(strings.TrimSuffix(text, "d"), 10, 16); err == nil {
		text = fmt.Sprintf("%dh", 24*days)
	}
	parsed, err := time.ParseDuration(text)
	if err != nil || parsed < 0 {
		return fmt.Errorf(`invalid duration %s; use for example "30s" or "1h"`, b)
	}
	*d = Duration(parsed)
	return nil
}

// millis is a Duration that is stored in milliseconds.
type millis int64

func (m millis) MarshalJSON() ([]byte, error) {
	return Duration(time.Duration(m) * time.Millisecond).MarshalJSON()
}

func (m *millis) UnmarshalJSON(b []byte) error {
	var d Duration
	if err := d.UnmarshalJSON(b); err != nil {
		return err
	}
	if *m = millis(time.Duration(d).Milliseconds()); *m == 0 && d > 0 {
		return fmt.Errorf("invalid duration %s; use at least 1ms", b)
	}
	return nil
}

// Cores is CPU time. It counts millicores in Go, and cores in JSON, such as 0.5.
type Cores int64

// MarshalJSON implements json.Marshaler.
func (c Cores) MarshalJSON() ([]byte, error) {
	return strconv.AppendFloat(nil, float64(c)/1000, 'f', -1, 64), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (c *Cores) UnmarshalJSON(b []byte) error {
	if string(b) == "null" {
		return nil
	}
	n, err := ParseCPUs(strings.Trim(string(b), `"`))
	*c = Cores(n)
	return err
}
