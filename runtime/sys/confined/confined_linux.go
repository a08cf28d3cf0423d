// Package confined opens files below a directory in which a running container renames files at the same time.
// The one rule for callers: pass the RESOLVE flags that confine the path, because this package adds none.
package confined

import "golang.org/x/sys/unix"

// escapeTries is the number of lookups in a row that must end outside the directory before Open believes the result.
const escapeTries = 100

// Open is openat2(2), but repeats a lookup that a concurrent rename or mount has disturbed. The descriptor is closed on
// exec. The error is a unix.Errno.
//
// Linux reports such a race in two ways. It returns EAGAIN if the path contains "..". It returns EXDEV if the file
// left the directory between its lookup and the final check, although the path itself is valid. Only a repetition
// tells that from a path that really leaves the directory or the mount. Seen on Linux 7.3; see complete_walk in
// fs/namei.c.
func Open(dir int, name string, how unix.OpenHow) (fd int, err error) {
	how.Flags |= unix.O_CLOEXEC
	for escapes := 0; escapes < escapeTries; {
		fd, err = unix.Openat2(dir, name, &how)
		switch err {
		case unix.EAGAIN, unix.EINTR:
		case unix.EXDEV:
			escapes++
		default:
			return fd, err
		}
	}
	return -1, err
}
