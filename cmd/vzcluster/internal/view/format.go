package view

import (
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Count prints a count with its noun.
func Count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func Strings[T any](all []T, text func(T) string) (out []string) {
	for _, v := range all {
		out = append(out, text(v))
	}
	return out
}

// Pressure formats pressure stall percentages, or "-" if they are not measured.
func Pressure(p *api.Pressure) string {
	if p == nil {
		return "-"
	}
	return fmt.Sprintf("cpu %.0f%% ram %.0f%% io %.0f%%", p.CPU, p.RAM, p.IO)
}

func Dash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// Size prints a limit in bytes; zero is none.
func Size(n int64) string {
	if n == 0 {
		return "-"
	}
	return cluster.Bytes(n)
}

func Cores(milli int64) string {
	if milli == 0 {
		return "-"
	}
	return cluster.Cores(milli)
}

func Time(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.UTC().Format(time.RFC3339)
}

// Millis formats milliseconds, with one decimal below 10.
func Millis(f float64) string {
	if f < 10 {
		return fmt.Sprintf("%.1f ms", f)
	}
	return fmt.Sprintf("%.0f ms", f)
}

// Duration formats milliseconds, as seconds from 1000 on.
func Duration(f float64) string {
	if f < 1000 {
		return Millis(f)
	}
	return fmt.Sprintf("%.1f s", f/1000)
}
