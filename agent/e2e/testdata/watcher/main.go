// Command watcher keeps the first file that it is given open, and watches the others with inotify. For each event it
// appends a line to /events with the watched file, its working directory and the content of the open file.
package main

import (
	"encoding/binary"
	"fmt"
	"log"
	"os"

	"golang.org/x/sys/unix"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	open, queue, names := must(os.Open(os.Args[1])), must(unix.InotifyInit1(0)), map[int]string{}
	for _, name := range os.Args[2:] {
		names[must(unix.InotifyAddWatch(queue, name, unix.IN_CREATE|unix.IN_ATTRIB))] = name
	}
	out := must(os.OpenFile("/events", os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644))
	for event, content := make([]byte, 4096), make([]byte, 64); ; {
		length, err := unix.Read(queue, event)
		if err == unix.EINTR {
			continue
		}
		for rest := event[:must(length,
			err)]; len(rest) > 0; rest = rest[unix.SizeofInotifyEvent+binary.NativeEndian.Uint32(rest[12:]):] {
			n, _ := open.ReadAt(content, 0) // the file is shorter
			must(fmt.Fprintln(out, names[int(binary.NativeEndian.Uint32(rest))], must(unix.Getwd()),
				string(content[:n])))
		}
	}
}
