package criu

import (
	"strings"
	"testing"
)

func TestMissingExtensionsAreNamed(t *testing.T) {
	v := version{extensions: []string{"counters", "devices", "jit", "nodev", "sandbox", "stage", "streams", "tmpfs"}}
	if err := v.checkExtensions(); err == nil || !strings.Contains(err.Error(), "mounts, watches") {
		t.Errorf("got %v", err)
	}
	v.extensions = append(v.extensions, "mounts", "watches")
	if err := v.checkExtensions(); err != nil {
		t.Error(err)
	}
}
