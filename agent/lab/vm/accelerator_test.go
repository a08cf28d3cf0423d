package vm

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestAcceleratorIsProbedOncePerBoot(t *testing.T) {
	for works, want := range map[bool]Accelerator{true: KVM, false: Emulation} {
		cache := t.TempDir()
		if err := os.WriteFile(filepath.Join(cache, "accelerator"), []byte("an earlier boot\nkvm"), 0o644); err != nil {
			t.Fatal(err)
		}
		interrupted, cancel := context.WithCancel(t.Context())
		cancel()
		chooseAccelerator(interrupted, cache, func(context.Context) bool { return false })

		probes := 0
		for range 2 {
			got := chooseAccelerator(t.Context(), cache, func(context.Context) bool { probes++; return works })
			if got != want || probes != 1 {
				t.Errorf("want %s after one probe, got %s after %d", want, got, probes)
			}
		}
	}
}

// Emulation stands in for KVM, which few build machines have.
func TestProbeNeedsARunningProgram(t *testing.T) {
	testenv.NeedLong(t)
	if err := CheckHost(); err != nil {
		testenv.Missing(t, err)
	}
	for _, suite := range []string{"bookworm", "trixie"} {
		image, err := Ensure(t.Context(), DefaultCache, suite)
		if err != nil {
			t.Fatal(err)
		}
		defer image.Close()
		if !Emulation.boots(t.Context(), image) {
			t.Errorf("%s does not boot", suite)
		}
		image.Initrd = filepath.Join(t.TempDir(), "empty")
		if err := os.WriteFile(image.Initrd, make([]byte, 512), 0o644); err != nil {
			t.Fatal(err)
		}
		if Emulation.boots(t.Context(), image) {
			t.Errorf("%s boots without a program to run", suite)
		}
	}
}
