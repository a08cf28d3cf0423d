// Command lockstep writes the number of each cycle to every page of its memory and of a file in each directory. It
// first checks that the page has the previous number, so it notices a copy whose parts are from different instants.
//
//	lockstep DIR...   appends a line to each DIR/cycles after each cycle, and exits at the first wrong page
package main

import (
	"encoding/binary"
	"log"
	"os"
	"os/exec"
	"syscall"
	"time"
)

const pageSize, pages = 4096, 2048

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func allocate(sharing int) []byte {
	return must(syscall.Mmap(-1, 0, pages*pageSize, syscall.PROT_READ|syscall.PROT_WRITE, sharing|syscall.MAP_ANON))
}

func advance(what string, word []byte, cycle uint64) {
	if has := binary.LittleEndian.Uint64(word); has != cycle {
		log.Fatalf("%s has %d in cycle %d", what, has, cycle)
	}
	binary.LittleEndian.PutUint64(word, cycle+1)
}

func main() {
	var files, logs []*os.File
	for _, dir := range os.Args[1:] {
		file := must(os.Create(dir + "/pages"))
		must(0, file.Truncate(pages*pageSize))
		files = append(files, file)
		logs = append(logs, must(os.Create(dir+"/cycles")))
	}
	private, shared, old := allocate(syscall.MAP_PRIVATE), allocate(syscall.MAP_SHARED), allocate(syscall.MAP_PRIVATE)
	word := make([]byte, 8)
	for cycle := uint64(0); ; cycle++ {
		fresh := allocate(syscall.MAP_PRIVATE)
		for at := (pages - 1) * pageSize; at >= 0; at -= pageSize { // downward, so that rounds store it out of order
			advance("private memory", private[at:], cycle)
			advance("shared memory", shared[at:], cycle)
			copy(fresh[at:at+8], old[at:])
			advance("new memory", fresh[at:], cycle)
			for _, file := range files {
				must(file.ReadAt(word, int64(at)))
				advance(file.Name(), word, cycle)
				must(file.WriteAt(word, int64(at)))
			}
			if at%(32*pageSize) == 0 {
				time.Sleep(time.Millisecond)
			}
		}
		must(0, syscall.Munmap(old))
		old = fresh
		for _, file := range logs {
			must(file.WriteString("done\n"))
		}
		must(0, exec.Command("/bin/sleep", "0.02").Run())
	}
}
