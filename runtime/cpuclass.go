package runtime

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

// CPUClass is what a program may learn about the CPU at its start and rely on until it exits. Processes continue only
// within one class. Additional features are no exception: a container's new processes would use them, and its old ones
// have sized their buffers for the former XSAVE area. A running container therefore always has the class of its host.
type CPUClass struct {
	Kind      string   `json:"kind"`                 // the vendor and the architecture, such as "amd-x86-64-v3"
	Features  []string `json:"features"`             // sorted
	XSaveSize uint32   `json:"xsave_size,omitempty"` // bytes of the register state on x86; 0 without XSAVE
	XSaveMask uint64   `json:"xsave_mask,omitempty"` // the kinds of registers that the kernel has enabled (XCR0)
	Tag       string   `json:"tag,omitempty"`        // set by an administrator to separate hosts with equal CPUs
}

// Name returns the name of the class, such as "amd-x86-64-v3-5f0c2a", or "" for the zero value. Use Differences to
// decide whether a restore is safe.
func (c CPUClass) Name() string {
	if c.Kind == "" {
		return ""
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %x %s", c.Features, c.XSaveSize, c.XSaveMask, c.Tag))
	return fmt.Sprintf("%s-%x", c.Kind, sum[:3])
}

// Differences says how the class to differs from c, or returns "" if processes of c can continue there.
func (c CPUClass) Differences(to CPUClass) string {
	var parts []string
	onlyIn := func(verb string, a, b []string) {
		const shown = 8
		names := slices.DeleteFunc(slices.Clone(a), func(f string) bool { return slices.Contains(b, f) })
		if more := len(names) - shown; more > 0 {
			parts = append(parts, fmt.Sprintf("%s %s and %d more", verb, strings.Join(names[:shown], ", "), more))
		} else if len(names) > 0 {
			parts = append(parts, verb+" "+strings.Join(names, ", "))
		}
	}
	if c.Kind != to.Kind {
		parts = append(parts, fmt.Sprintf("it is %s, not %s", to.Kind, c.Kind))
	}
	onlyIn("it lacks", c.Features, to.Features)
	onlyIn("it adds", to.Features, c.Features)
	if c.XSaveSize != to.XSaveSize || c.XSaveMask != to.XSaveMask {
		parts = append(parts, fmt.Sprintf("its XSAVE area has %s, not %s", to.XSave(), c.XSave()))
	}
	if c.Tag != to.Tag {
		parts = append(parts, fmt.Sprintf("its cpu_tag is %q, not %q", to.Tag, c.Tag))
	}
	return strings.Join(parts, "; ")
}

// XSave describes the XSAVE area.
func (c CPUClass) XSave() string {
	return fmt.Sprintf("%d bytes with mask %#x", c.XSaveSize, c.XSaveMask)
}

// WrongHostError says why saved processes cannot continue on this host's CPU or kernel.
type WrongHostError string

func (e WrongHostError) Error() string { return string(e) }
