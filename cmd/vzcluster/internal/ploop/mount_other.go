//go:build !linux

package ploop

import (
	"context"
	"errors"
	"os"
)

func checkMayMount() error {
	return errors.New("a ploop image can be read only on Linux; import it as root on a host of the cluster")
}

func (*Disk) mount(context.Context, *os.File, bool) error { return checkMayMount() }
