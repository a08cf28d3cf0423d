package pooltest

import (
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestFakeConforms(t *testing.T) {
	testenv.NeedRoot(t)
	f := NewFake(t)
	Run(t, Subject{Pool: f, SetAvailable: f.SetAvailable})
}
