package migrate

import (
	"net"
	"testing"
)

func TestProbeEndsOnBothSides(t *testing.T) {
	source, target := net.Pipe()
	served := make(chan error)
	go func() { served <- new(Target).Serve(t.Context(), target, "host1", nil) }()
	if speed, err := Probe(t.Context(), source, "host2"); err != nil || speed <= 0 {
		t.Errorf("measured %g bytes per second: %v", speed, err)
	}
	if err := <-served; err != nil {
		t.Error(err)
	}
}
