package checkpoint

import (
	"errors"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

// Every part of a class changes its name, and refuses a restore in both directions.
func TestCPUClassesMustBeEqual(t *testing.T) {
	base := runtime.CPUClass{Kind: "amd-x86-64-v3", Features: []string{"aes", "avx2"}, XSaveSize: 832, XSaveMask: 7}
	images := t.TempDir()
	if err := CheckCPUClass(images, base); !errors.As(err, new(runtime.WrongHostError)) {
		t.Errorf("a checkpoint without a class: %v", err)
	}
	if err := errors.Join(CPUClass.Write(images, base), CheckCPUClass(images, base)); err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(*runtime.CPUClass){
		"it is intel-x86-64-v3, not amd": func(c *runtime.CPUClass) { c.Kind = "intel-x86-64-v3" },
		"it lacks aes":                   func(c *runtime.CPUClass) { c.Features = []string{"avx2"} },
		"it adds sha_ni":                 func(c *runtime.CPUClass) { c.Features = []string{"aes", "avx2", "sha_ni"} },
		"it adds a, b, c, d, e, f, g, h and 2": func(c *runtime.CPUClass) {
			c.Features = strings.Split("abcdefghij", "")
		},
		"has 2696 bytes with mask 0x7":  func(c *runtime.CPUClass) { c.XSaveSize = 2696 },
		"has 832 bytes with mask 0x207": func(c *runtime.CPUClass) { c.XSaveMask = 0x207 },
		`its cpu_tag is "old"`:          func(c *runtime.CPUClass) { c.Tag = "old" },
	} {
		other := base
		change(&other)
		if err := CheckCPUClass(images, other); !errors.As(err, new(runtime.WrongHostError)) ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if other.Name() == base.Name() || other.Differences(base) == "" {
			t.Errorf("%+v passes for %+v", other, base)
		}
	}
}

func TestCheckKernel(t *testing.T) {
	images := t.TempDir()
	if err := KernelNeeds.Write(images, []string{"mseal"}); err != nil {
		t.Fatal(err)
	}
	for lacks, refused := range map[string]bool{"mseal": true, "MAP_DROPPABLE": false} {
		if err := CheckKernel(images, []string{lacks}); errors.As(err, new(runtime.WrongHostError)) != refused {
			t.Errorf("on a kernel without %s: %v", lacks, err)
		}
	}
}
