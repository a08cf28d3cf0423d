package runtime

import (
	"errors"
	"strings"
	"testing"
)

// Every part of a class changes its name, and refuses a restore in both directions.
func TestCPUClassesMustBeEqual(t *testing.T) {
	base := CPUClass{Kind: "amd-x86-64-v3", Features: []string{"aes", "avx2"}, XSaveSize: 832, XSaveMask: 7}
	images := t.TempDir()
	if err := base.CheckRestore(images); !errors.As(err, new(CPUClassError)) {
		t.Errorf("a checkpoint without a class: %v", err)
	}
	if err := errors.Join(base.Save(images), base.CheckRestore(images)); err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(*CPUClass){
		"it is intel-x86-64-v3, not amd":       func(c *CPUClass) { c.Kind = "intel-x86-64-v3" },
		"it lacks aes":                         func(c *CPUClass) { c.Features = []string{"avx2"} },
		"it adds sha_ni":                       func(c *CPUClass) { c.Features = []string{"aes", "avx2", "sha_ni"} },
		"it adds a, b, c, d, e, f, g, h and 2": func(c *CPUClass) { c.Features = strings.Split("abcdefghij", "") },
		"has 2696 bytes with mask 0x7":         func(c *CPUClass) { c.XSaveSize = 2696 },
		"has 832 bytes with mask 0x207":        func(c *CPUClass) { c.XSaveMask = 0x207 },
		`its cpu_tag is "old"`:                 func(c *CPUClass) { c.Tag = "old" },
	} {
		other := base
		change(&other)
		if err := other.CheckRestore(images); !errors.As(err, new(CPUClassError)) ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if other.Name() == base.Name() || other.Differences(base) == "" {
			t.Errorf("%+v passes for %+v", other, base)
		}
	}
}
