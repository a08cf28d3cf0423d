package criu

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/vzcluster/vzcluster/runtime"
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
		return fmt.Errorf("failed to enter the namespaces of process %d: %w", pid, err)
	}
	defer unix.Close(process)
	return runtime.OnThread(func() error {
		if err := unix.Setns(process, enteredNamespaces); err != nil {
			return fmt.Errorf("failed to enter the namespaces of process %d: %w", pid, err)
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
		list, err := os.ReadFile("/proc/sysvipc/" + kind)
		if err != nil || bytes.Count(list, []byte("\n")) > 1 { // the first line is a header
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
	return append(field(1, []byte(unix.ByteSliceToString(u.Nodename[:]))), field(2, []byte(unix.ByteSliceToString(u.Domainname[:])))...), nil
}

// ipcSettings returns the files below /proc/sys in the order of the fields of CRIU's ipc_var_entry, starting at field
// 1.
func ipcSettings() []string {
	return []string{
		"kernel/sem", "kernel/msgmax", "kernel/msgmnb", "kernel/msgmni", "kernel/auto_msgmni", "kernel/shmmax", "kernel/shmall", "kernel/shmmni",
		"kernel/shm_rmid_forced", "fs/mqueue/queues_max", "fs/mqueue/msg_max", "fs/mqueue/msgsize_max", "fs/mqueue/msg_default", "fs/mqueue/msgsize_default",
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
			message = protowire.AppendVarint(protowire.AppendTag(message, protowire.Number(i+1), protowire.VarintType), v)
		}
	}
	return message, nil
}

// Magic numbers of the namespace images, and the fields of task_kobj_ids_entry that hold namespace IDs.
const (
	utsMagic, ipcMagic, idsMagic, inventoryMagic = 0x54473203, 0x53115007, 0x54432030, 0x58313116

	netID, ipcID, utsID = 6, 7, 8
	inventoryIDs        = 3
	inventoryName       = "inventory.img"
	inventoryHead       = 8       // one magic number and a length
	namespaceIDShift    = 1 << 20 // larger than any real namespace ID
)

// write adds the settings to a finished checkpoint. A restore creates only the namespaces that the dumping CRIU was not
// in, so write also changes CRIU's own namespace IDs in the inventory.
func (s *nsSettings) write(images string) error {
	b, err := os.ReadFile(filepath.Join(images, "ids-1.img"))
	if err != nil {
		return fmt.Errorf("failed to read the namespace IDs: %w", err)
	}
	if len(b) < imageHead || binary.LittleEndian.Uint32(b[4:]) != idsMagic {
		return errors.New("ids-1.img is not a valid CRIU image")
	}
	number := map[protowire.Number]uint64{}
	eachField(b[imageHead:], func(n protowire.Number, _ protowire.Type, _, value []byte) bool {
		number[n], _ = protowire.ConsumeVarint(value)
		return true
	})
	file := filepath.Join(images, inventoryName)
	if b, err = os.ReadFile(file); err != nil {
		return fmt.Errorf("failed to read the checkpoint's inventory: %w", err)
	}
	if len(b) < inventoryHead || binary.LittleEndian.Uint32(b) != inventoryMagic {
		return fmt.Errorf("%s is not a valid CRIU image", inventoryName)
	}
	message := within(b[inventoryHead:], inventoryIDs, shiftNamespaceIDs)
	err = errors.Join(
		os.WriteFile(file, append(binary.LittleEndian.AppendUint32(b[:4:4], uint32(len(message))), message...), 0o644),
		writeImage(images, fmt.Sprintf("utsns-%d.img", number[utsID]), utsMagic, s.uts),
		writeImage(images, fmt.Sprintf("ipcns-var-%d.img", number[ipcID]), ipcMagic, s.ipc),
	)
	if err != nil {
		return fmt.Errorf("failed to write the namespace settings: %w", err)
	}
	return nil
}

// shiftNamespaceIDs changes the IDs of the namespaces that CRIU had entered.
func shiftNamespaceIDs(ids []byte) (out []byte) {
	eachField(ids, func(n protowire.Number, kind protowire.Type, whole, value []byte) bool {
		if n == netID || n == ipcID || n == utsID {
			v, _ := protowire.ConsumeVarint(value)
			whole = protowire.AppendVarint(protowire.AppendTag(nil, n, kind), v+namespaceIDShift)
		}
		out = append(out, whole...)
		return true
	})
	return out
}

func writeImage(images, name string, magic uint32, message []byte) error {
	b := binary.LittleEndian.AppendUint32(nil, commonMagic)
	b = binary.LittleEndian.AppendUint32(b, magic)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(message)))
	return os.WriteFile(filepath.Join(images, name), append(b, message...), 0o644)
}
