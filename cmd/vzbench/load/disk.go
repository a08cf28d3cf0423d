package main

import (
	"crypto/rand"
	"fmt"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// scatter allocates a file and writes every other page of it. Each page becomes an extent of the image below.
func scatter(name, count string) error {
	const page = 4096
	pages, err := strconv.ParseInt(count, 10, 64)
	if err != nil {
		return err
	}
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := unix.Fallocate(int(f.Fd()), 0, 0, 2*page*pages); err != nil {
		return os.NewSyscallError("fallocate", err)
	}
	data := make([]byte, page)
	for n := range pages {
		_, _ = rand.Read(data) // never fails
		if _, err := f.WriteAt(data, 2*page*n); err != nil {
			return err
		}
	}
	return f.Sync()
}

// syncForever appends to a file and syncs it every 10 ms. It prints the ms by which each round has exceeded that.
func syncForever(name string) error {
	const pause = 10 * time.Millisecond
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	// The monotonic clock of a container does not count the downtime of a migration.
	for previous := time.Now().Round(0); ; {
		time.Sleep(pause)
		if _, err := f.WriteString("x"); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
		now := time.Now().Round(0)
		fmt.Println((now.Sub(previous) - pause).Milliseconds())
		previous = now
	}
}
