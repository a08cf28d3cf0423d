package runc

import (
	"slices"
	"testing"
)

// An agent that runs as a systemd service does not pass its socket to runc, which would wait for the container to use
// it.
func TestSystemdSocketIsNotInherited(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "/run/systemd/notify")
	env := New(Config{Binary: "runc"}).command(t.Context(), "/run/runc", "start", "101").Env
	if env == nil || slices.Contains(env, "NOTIFY_SOCKET=/run/systemd/notify") { // nil is the whole environment
		t.Errorf("runc gets %q", env)
	}
}
