package criu

import (
	"strings"
	"testing"
)

func TestMissingExtensionsAreNamed(t *testing.T) {
	v := version{extensions: []string{"counters"}}
	missing, _ := strings.CutPrefix(v.checkExtensions().Error(), "criu lacks the extensions ")
	missing, _, _ = strings.Cut(missing, ";")
	if !strings.Contains(missing, "mounts, nested") || strings.Contains(missing, "counters") {
		t.Errorf("got %s", missing)
	}
	v.extensions = append(v.extensions, strings.Split(missing, ", ")...)
	if err := v.checkExtensions(); err != nil {
		t.Error(err)
	}
}
