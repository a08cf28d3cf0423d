package criu

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// enteredNamespaces are the namespaces that CRIU can run in.
//
// During a dump, CRIU forks for every namespace that it is not in and scans all of the host's conntrack entries. Both
// add to the downtime. CRIU therefore runs inside the container's namespaces if those hold only settings. It then
// treats them as its own and omits them from the checkpoint, so we write their images.
const enteredNamespaces = unix.CLONE_NEWNET | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC

// enter runs f on a thread in these namespaces of a process.
func enter(pid int, f func() error) error {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return fmt.Errorf("failed to enter the namespaces of the container: %w", err)
	}
	defer unix.Close(process)
	return osthread.Run(func() error {
		if err := unix.Setns(process, enteredNamespaces); err != nil {
			return fmt.Errorf("failed to enter the namespaces of the container: %w", err)
		}
		return f()
	})
}

// nsSettings holds the settings of a container's UTS and IPC namespaces, encoded as CRIU's messages.
type nsSettings struct{ uts, ipc []byte }

// readNSSettings returns nil if the namespaces hold more than settings or cannot be read.
func readNSSettings(pid int) (s *nsSettings) {
	err := enter(pid, func() error {
		if !onlySettings() {
			return nil
		}
		uts, err := readNames()
		if err != nil {
			return err
		}
		ipc, err := readIPC()
		s = &nsSettings{uts, ipc}
		return err
	})
	if err != nil {
		return nil
	}
	return s
}

// onlySettings reports whether the thread's namespaces have no System V IPC objects and no conntrack entries.
func onlySettings() bool {
	for _, kind := range []string{"shm", "msg", "sem"} {
		list, err := proc.ReadHead("/proc/sysvipc/"+kind, 4<<10)
		if err != nil || strings.Count(list, "\n") > 1 { // the first line is a header
			return false
		}
	}
	tracked, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_count")
	return errors.Is(err, os.ErrNotExist) || string(tracked) == "0\n"
}

func readNames() ([]byte, error) {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return nil, err
	}
	return append(imagefile.BytesField(1, unix.ByteSliceToString(u.Nodename[:])),
		imagefile.BytesField(2, unix.ByteSliceToString(u.Domainname[:]))...), nil
}

// ipcSettings returns the files below /proc/sys in the order of the fields of CRIU's ipc_var_entry, starting at field
// 1.
func ipcSettings() []string {
	return []string{
		"kernel/sem", "kernel/msgmax", "kernel/msgmnb", "kernel/msgmni", "kernel/auto_msgmni", "kernel/shmmax",
		"kernel/shmall", "kernel/shmmni",
		"kernel/shm_rmid_forced", "fs/mqueue/queues_max", "fs/mqueue/msg_max", "fs/mqueue/msgsize_max",
		"fs/mqueue/msg_default", "fs/mqueue/msgsize_default",
	}
}

func readIPC() (message []byte, err error) {
	for i, file := range ipcSettings() {
		b, err := os.ReadFile(filepath.Join("/proc/sys", file))
		if err != nil {
			return nil, err
		}
		for _, value := range strings.Fields(string(b)) {
			v, err := strconv.ParseUint(value, 10, 64)
			if err != nil {
				return nil, err
			}
			message = append(message, imagefile.VarintField(imagefile.Field(i+1), v)...)
		}
	}
	return message, nil
}

// The fields of task_kobj_ids_entry that hold namespace IDs, and the field of inventory_entry that holds such an entry.
const (
	netID, ipcID, utsID = 6, 7, 8
	inventoryIDs        = 3
	namespaceIDShift    = 1 << 20 // larger than any real namespace ID
)

// write adds the settings to a finished checkpoint. A restore creates only the namespaces that the dumping CRIU was not
// in, so write also changes CRIU's own namespace IDs in the inventory.
func (s *nsSettings) write(images string) error {
	ids, err := imagefile.IDs.ReadOne(filepath.Join(images, "ids-1.img"))
	if err != nil {
		return err
	}
	file := filepath.Join(images, "inventory.img")
	inventory, err := imagefile.Inventory.ReadOne(file)
	if err != nil {
		return err
	}
	inventory = inventory.Within(inventoryIDs, func(own imagefile.Message) imagefile.Message {
		for _, entered := range []imagefile.Field{netID, ipcID, utsID} {
			own = own.WithVarint(entered, own.Varint(entered)+namespaceIDShift)
		}
		return own
	})

	err = imagefile.Inventory.Write(file, inventory)
	if err == nil {
		err = imagefile.UTS.Write(filepath.Join(images, fmt.Sprintf("utsns-%d.img", ids.Varint(utsID))), s.uts)
	}
	if err == nil {
		err = imagefile.IPC.Write(filepath.Join(images, fmt.Sprintf("ipcns-var-%d.img", ids.Varint(ipcID))), s.ipc)
	}
	if err != nil {
		return fmt.Errorf("failed to write the namespace settings: %w", err)
	}
	return nil
}

// liftIPCLimits edits the image of init's IPC namespace. CRIU sets the limits before it creates the objects, which may
// be older than a lower limit. With shm_rmid_forced, it would also lose each segment that it has filled and detached.
// Package namespaces sets the container's own values afterwards.
func liftIPCLimits(images string) error {
	const (
		semaphores, messageSize, queueSize, queues         = 1, 2, 3, 4 // the fields of ipc_var_entry
		segmentSize, segmentPages, segments, forcedRemoval = 6, 7, 8, 9
		maxObjects                                         = 1 << 15
	)
	ids, err := imagefile.IDs.ReadOne(filepath.Join(images, "ids-1.img"))
	if err != nil {
		return err
	}
	file := filepath.Join(images, fmt.Sprintf("ipcns-var-%d.img", ids.Varint(ipcID)))
	limits, err := imagefile.IPC.ReadOne(file)
	if err != nil {
		return err
	}
	limits = limits.Without(semaphores)
	for _, limit := range []uint64{math.MaxInt32, math.MaxInt32, math.MaxInt32, maxObjects} {
		limits = append(limits, imagefile.VarintField(semaphores, limit)...)
	}
	for field, limit := range map[imagefile.Field]uint64{
		messageSize: math.MaxInt32, queueSize: math.MaxInt32, queues: maxObjects,
		segmentSize: math.MaxInt64, segmentPages: math.MaxInt64, segments: maxObjects, forcedRemoval: 0,
	} {
		limits = limits.WithVarint(field, limit)
	}
	return imagefile.IPC.Write(file, limits)
}
