package process

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// The kinds of ipcObject.
const semaphoreSet, memorySegment, systemVQueue = "semaphore set", "shared memory segment", "message queue"

// ipcObject is a row of a table in /proc/sysvipc. Its ids are the host's.
type ipcObject struct {
	kind                        string
	id, semaphores              int
	mode                        uint64
	uid, creatorUID, creatorGID uint32
	used                        bool // semop was called on it
}

func readIPCObjects(t *task) (out []ipcObject, err error) {
	err = t.inIPCNamespace(func() error {
		kinds := map[string]string{"sem": semaphoreSet, "shm": memorySegment, "msg": systemVQueue}
		for name, kind := range kinds {
			table, err := proc.ReadText("/proc/sysvipc/" + name)
			if err != nil {
				return err
			}
			out = append(out, parseIPCTable(kind, table)...)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("failed to list the System V IPC objects: %w", err)
	}
	return out, nil
}

func parseIPCTable(kind, table string) (out []ipcObject) {
	head, rows, _ := strings.Cut(table, "\n")
	columns := strings.Fields(head)
	for row := range strings.Lines(rows) {
		words := strings.Fields(row)
		if len(words) != len(columns) {
			continue
		}
		value := func(column string, base int) (n uint64) {
			if i := slices.Index(columns, column); i >= 0 {
				n, _ = strconv.ParseUint(words[i], base, 64)
			}
			return n
		}
		out = append(out, ipcObject{
			kind: kind, id: int(value(columns[1], 10)), semaphores: int(value("nsems", 10)), mode: value("perms", 8),
			uid: uint32(value("uid", 10)), creatorUID: uint32(value("cuid", 10)), creatorGID: uint32(value("cgid", 10)),
			used: value("otime", 10) != 0,
		})
	}
	return out
}

// checkCreator finds objects to which access would change. CRIU makes root their creator, and the kernel gives the
// creator the owner's rights, and the creator's group the group's rights.
func (c *checker) checkCreator(member *task, o ipcObject) {
	uid, _ := c.innerID(o.creatorUID)
	gid, _ := c.innerID(o.creatorGID)
	const permissions = 0o6
	groupOnly := o.mode >> 3 &^ o.mode & permissions
	userLosesAccess := uid != 0 && o.creatorUID != o.uid
	groupLosesAccess := gid != 0 && groupOnly != 0
	if userLosesAccess || groupLosesAccess {
		c.lasting(member, fmt.Sprintf("a restore would make root the creator of the System V %s %d, "+
			"which changes who may use it", o.kind, o.id), "remove it, or migrate the container with --offline")
	}
}

// checkKeys finds keys in the kernel's keyrings, which no checkpoint contains. Only a container with the feature
// nesting can add any.
func (c *checker) checkKeys() error {
	users, err := os.ReadFile("/proc/key-users")
	if errors.Is(err, fs.ErrNotExist) || c.UIDBase == 0 { // without a user namespace the keys are the host's
		return nil
	}
	if err != nil {
		return err
	}
	// uid: references keys/instantiated ...
	for line := range strings.Lines(string(users)) {
		var host, references, keys uint32
		if _, err := fmt.Sscanf(line, "%d: %d %d/", &host, &references, &keys); err != nil {
			return fmt.Errorf("failed to parse /proc/key-users: %w", err)
		}
		uid, ours := c.innerID(host)
		onlySessionKeyring := uid == 0 && keys == 1 // runc creates it
		if !ours || keys == 0 || onlySessionKeyring {
			continue
		}
		table, err := keysVisibleTo(host)
		if err != nil {
			return err
		}
		if hasKey(table, host) {
			c.lasting(c.init(), fmt.Sprintf("user %d has keys in a kernel keyring, which a checkpoint would lose", uid),
				"remove them (keyctl purge, kdestroy), or migrate the container with --offline")
		}
	}
	return nil
}

func keysVisibleTo(uid uint32) (table string, err error) {
	err = osthread.Run(func() error {
		if err := unix.Setfsuid(int(uid)); err != nil {
			return err
		}
		b, err := proc.ReadFile("/proc/keys")
		table = string(b)
		return err
	})
	return table, err
}

// hasKey reports whether /proc/keys lists a valid key of a user. Keyrings themselves hold no data, and systemd also
// passes the invocation id in the environment.
func hasKey(table string, uid uint32) bool {
	for line := range strings.Lines(table) {
		// serial flags references expiry permissions uid gid type description
		w := strings.Fields(line)
		if len(w) < 9 || w[5] != strconv.FormatUint(uint64(uid), 10) {
			continue
		}
		if w[7] == "keyring" || w[8] == "invocation_id:" {
			continue
		}
		if !strings.ContainsAny(w[1], "RDNi") && w[2] != "0" && w[3] != "expd" {
			return true
		}
	}
	return false
}
