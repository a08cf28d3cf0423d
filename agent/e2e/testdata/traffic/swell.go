package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"syscall"
	"time"
)

// swell takes memory at 20 MiB/s, and prints "full". It frees it all once the file release exists, and prints "done".
func swell(size, release string) error {
	const mib = 1 << 20
	n, err := strconv.Atoi(size)
	if err != nil {
		return err
	}
	const writable = syscall.PROT_READ | syscall.PROT_WRITE
	memory, err := syscall.Mmap(-1, 0, n*mib, writable, syscall.MAP_PRIVATE|syscall.MAP_ANON)
	if err != nil {
		return err
	}

	random := rand.NewChaCha8([32]byte{})
	tick := time.Tick(time.Second / 20)
	for i := range n {
		<-tick
		_, _ = random.Read(memory[i*mib:][:mib]) // it never fails
	}
	fmt.Println("full")
	for range time.Tick(time.Second / 4) {
		if _, err := os.Stat(release); err == nil {
			break
		}
	}
	if err := syscall.Munmap(memory); err != nil {
		return err
	}
	fmt.Println("done")
	return nil
}
