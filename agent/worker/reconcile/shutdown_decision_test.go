package reconcile

import (
	"errors"
	"syscall"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestStopKeepsOnlyMemoryThatCanBeUsed(t *testing.T) {
	var c cluster.Container
	c.Desired = cluster.WantStopped
	c.Mounts = []cluster.Mount{{Path: "/data"}}
	if !suspendsInstead(&c, syscall.ENOSPC) {
		t.Error("a full disk costs the memory")
	}
	if suspendsInstead(&c, runtime.ResumeError{Err: errors.New("its disks are older"), Remedy: "discard it"}) {
		t.Error("it keeps memory that can never resume")
	}
	c.Replaced = true
	if suspendsInstead(&c, syscall.ENOSPC) {
		t.Error("it keeps its volumes from the container that has replaced it")
	}
}
