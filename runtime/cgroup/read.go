package cgroup

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// read returns the contents of a small kernel file. It is called for thousands of files on every poll, and os.ReadFile
// costs three times as much because it registers the file with the runtime's poller.
func read(name string) (string, error) {
	fd, err := unix.Open(name, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", &os.PathError{Op: "open", Path: name, Err: err}
	}
	defer unix.Close(fd)
	var buf [4096]byte
	var all []byte
	for {
		n, err := unix.Read(fd, buf[:])
		switch {
		case err == unix.EINTR:
			continue
		case err != nil:
			return "", &os.PathError{Op: "read", Path: name, Err: err}
		case n == 0:
			return string(all), nil
		}
		all = append(all, buf[:n]...)
	}
}

// readNumber reads a file that contains one number, or "max" for no limit.
func readNumber(name string) (int64, error) {
	text, err := read(name)
	if err != nil {
		return 0, err
	}
	return numberIn(text)
}

func numberIn(text string) (int64, error) {
	text = strings.TrimSpace(text)
	if text == "max" {
		return unlimited, nil
	}
	return strconv.ParseInt(text, 10, 64)
}

// readKey reads one number from a file of "key number" lines.
func readKey(name, key string) (int64, error) {
	text, err := read(name)
	if err != nil {
		return 0, err
	}
	n, err := keyIn(text, key)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", name, err)
	}
	return n, nil
}

func keyIn(text, key string) (int64, error) {
	for line := range strings.Lines(text) {
		if v, ok := strings.CutPrefix(line, key+" "); ok {
			return strconv.ParseInt(strings.TrimSpace(v), 10, 64)
		}
	}
	return 0, fmt.Errorf("key %q not found", key)
}

// fieldsOf returns the fields of each line of a file, or nil if the file cannot be read.
func fieldsOf(name string) (lines [][]string) {
	text, _ := read(name)
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) > 0 {
			lines = append(lines, words)
		}
	}
	return lines
}

// fdCache keeps one frequently read file open per CTID. Opening such a file takes three times as long as reading it.
type fdCache struct {
	mu  sync.Mutex
	fds map[int]int
}

// read returns up to 4096 bytes of a file in the container's current cgroup.
func (k *fdCache) read(id int, name string) (string, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	var buf [4096]byte
	if fd, is := k.fds[id]; is {
		if n, err := unix.Pread(fd, buf[:], 0); err == nil {
			return string(buf[:n]), nil
		}
		k.close(id) // the cgroup was removed and may have been created again
	}
	fd, err := unix.Open(name, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", &os.PathError{Op: "open", Path: name, Err: err}
	}
	if k.fds == nil {
		k.fds = map[int]int{}
	}
	k.fds[id] = fd
	n, err := unix.Pread(fd, buf[:], 0)
	if err != nil {
		k.close(id)
		return "", &os.PathError{Op: "read", Path: name, Err: err}
	}
	return string(buf[:n]), nil
}

func (k *fdCache) close(id int) {
	if fd, is := k.fds[id]; is {
		_ = unix.Close(fd)
		delete(k.fds, id)
	}
}

// remove closes the file of a removed container.
func (k *fdCache) remove(id int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.close(id)
}
