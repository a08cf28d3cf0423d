package hostpath

import (
	"errors"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestFindDevice(t *testing.T) {
	if got, err := FindDevice("/dev/null"); err != nil || got != (runtime.DeviceNode{Major: 1, Minor: 3}) {
		t.Errorf("got %+v, %v", got, err)
	}
	for _, path := range []string{"/dev", "/dev/missing"} {
		if _, err := FindDevice(path); !errors.As(err, new(runtime.UnsupportedError)) {
			t.Errorf("%s: %v", path, err)
		}
	}
}

func TestFindDir(t *testing.T) {
	if _, err := FindDir("/dev"); err != nil {
		t.Error(err)
	}
	for _, path := range []string{"/dev/null", "/dev/missing"} {
		if _, err := FindDir(path); !errors.As(err, new(runtime.UnsupportedError)) {
			t.Errorf("%s: %v", path, err)
		}
	}
}
