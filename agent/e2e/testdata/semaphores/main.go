// Command semaphores maps named POSIX semaphores the way glibc's sem_open does, and checks that they stay shared.
//
// Whenever /tmp/ask exists, it removes that file and writes "ok" or an error to /tmp/answer.
package main

import (
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const size = 32 // of a sem_t

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

// mapFile maps a file and closes it.
func mapFile(name string) []byte {
	f := must(os.OpenFile(name, os.O_RDWR, 0))
	defer f.Close()
	return must(unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED))
}

// create maps a new file under a temporary name, links it to its real name and removes the temporary name.
func create(name string) []byte {
	must(0, os.WriteFile(name+".tmp", make([]byte, size), 0o600))
	memory := mapFile(name + ".tmp")
	must(0, errors.Join(os.Link(name+".tmp", name), os.Remove(name+".tmp")))
	return memory
}

func main() {
	const linkedName, unlinkedName = "/dev/shm/sem.linked", "/dev/shm/sem.unlinked"
	linked, creator := create(linkedName), create(unlinkedName)
	opener := mapFile(unlinkedName)
	must(0, os.Remove(unlinkedName))
	for round := byte(1); ; time.Sleep(10 * time.Millisecond) {
		if os.Remove("/tmp/ask") != nil {
			continue
		}
		linked[0]++
		creator[0]++
		answer := "ok"
		if byName := must(os.ReadFile(linkedName))[0]; byName != round || opener[0] != round {
			answer = fmt.Sprintf("want %d, got %d in the linked and %d in the unlinked semaphore", round, byName,
				opener[0])
		}
		must(0, os.WriteFile("/tmp/answer", []byte(answer), 0o644))
		round++
	}
}
