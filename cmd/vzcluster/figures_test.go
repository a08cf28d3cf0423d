package main

import (
	"strings"
	"testing"
)

// Called by hand and without a folder it would cover the one that it is called in.
func TestFiguresNeedAFolder(t *testing.T) {
	f := newFake(t, nil)
	if r := f.run("figures", "vz"); r.code == 0 || !strings.Contains(r.stderr, "internal to the agent") {
		t.Errorf("%+v", r)
	}
}
