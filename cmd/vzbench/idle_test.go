package main

import (
	"testing"
)

func TestParseMemory(t *testing.T) {
	const status = "Name:\tx\nVmHWM:\t 102400 kB\nVmRSS:\t   51200 kB\n"
	for what, want := range map[string]float64{"VmRSS": 50, "VmHWM": 100} {
		if mib, err := parseMemory(status, what); err != nil || mib != want {
			t.Errorf("%s: %v MiB, %v", what, mib, err)
		}
	}
	if _, err := parseMemory("Name:\tx\n", "VmRSS"); err == nil {
		t.Error("a process without memory was accepted")
	}
}
