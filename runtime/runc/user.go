package runc

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/confined"
)

// maxUserFile bounds the bytes read from a container's passwd and group files.
const maxUserFile = 4 << 20

// user is a user of a container.
type user struct {
	uid, gid int
	home     string
	groups   []string // supplementary group ids
}

// lookupUser resolves "name", "uid", "name:group" or "uid:gid" in the container at root. A numeric id need not be
// listed there. Such a user gets the group with the same number or, as in Docker, the group 0 if rootGroup is set.
func lookupUser(root, who string, rootGroup bool) (user, error) {
	name, group, grouped := strings.Cut(who, ":")
	u := user{home: "/"}
	uid, err := strconv.ParseUint(name, 10, 31)
	numeric := err == nil
	u.uid = int(uid)
	u.gid = int(uid)
	if rootGroup {
		u.gid = 0
	}
	found := ""
	err = eachLine(root, "etc/passwd", 7, func(f []string) bool {
		matchesID := numeric && f[2] == name
		if f[0] != name && !matchesID {
			return true
		}
		u.uid = atoi(f[2])
		u.gid = atoi(f[3])
		u.home = f[5]
		found = f[0]
		return false
	})
	listed := err == nil && found != ""
	known := listed || numeric
	if !known || u.uid < 0 || u.gid < 0 {
		return u, fmt.Errorf("there is no user %q in the container", name)
	}
	if grouped {
		return u, u.setGroup(root, group)
	}
	if found == "" {
		return u, nil
	}
	_ = eachLine(root, "etc/group", 4, func(f []string) bool { // a missing file means no supplementary groups
		for _, member := range strings.Split(f[3], ",") {
			if member == found && atoi(f[2]) >= 0 {
				u.groups = append(u.groups, f[2])
			}
		}
		return true
	})
	return u, nil
}

// setGroup sets the user's primary group.
func (u *user) setGroup(root, group string) error {
	if n := atoi(group); n >= 0 {
		u.gid = n
		return nil
	}
	u.gid = -1
	_ = eachLine(root, "etc/group", 3, func(f []string) bool {
		if f[0] == group {
			u.gid = atoi(f[2])
		}
		return u.gid < 0
	})
	if u.gid < 0 {
		return fmt.Errorf("there is no group %q in the container", group)
	}
	return nil
}

func atoi(s string) int {
	n, err := strconv.ParseUint(s, 10, 31)
	if err != nil {
		return -1
	}
	return int(n)
}

// openIn opens a file of a container. It resolves links within root.
func openIn(root, file string, flags uint64) (*os.File, error) {
	dir, err := unix.Open(root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: root, Err: err}
	}
	defer unix.Close(dir)
	fd, err := confined.Open(dir, file,
		unix.OpenHow{Flags: flags, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS})
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: filepath.Join(root, file), Err: err}
	}
	return os.NewFile(uintptr(fd), file), nil
}

func isDir(root, dir string) bool {
	f, err := openIn(root, dir, unix.O_PATH|unix.O_DIRECTORY)
	return err == nil && f.Close() == nil
}

// eachLine yields the fields of each line that has at least the given number.
func eachLine(root, file string, least int, yield func([]string) bool) error {
	f, err := openIn(root, file, unix.O_RDONLY|unix.O_NONBLOCK)
	if err != nil {
		return err
	}
	defer f.Close()
	s := bufio.NewScanner(io.LimitReader(f, maxUserFile))
	for s.Scan() {
		if fields := strings.Split(s.Text(), ":"); len(fields) >= least && !yield(fields) {
			return nil
		}
	}
	return s.Err()
}
