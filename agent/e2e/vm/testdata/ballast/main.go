// Command ballast holds memory, and writes to little of it:
//
//	ballast ADDR MIB
//
// Ten times a second it changes one page. Every connection gets a line with "good" if all other pages are as they were
// written. If there is a file /untracked then, it has an AIO ring until the next connection, so that a
// migration must not track its writes.
package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const pageSize = 4096

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "ballast:", err)
		os.Exit(1)
	}
}

func run() error {
	if len(os.Args) < 3 {
		return errors.New("usage: ballast ADDR MIB")
	}
	mib, err := strconv.Atoi(os.Args[2])
	if err != nil {
		return err
	}
	memory, err := unix.Mmap(-1, 0, mib<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return err
	}
	for at := 0; at < len(memory); at += pageSize {
		binary.NativeEndian.PutUint64(memory[at:], content(at))
	}
	go func() {
		for n := uint64(1); ; n++ { // in the first pages only
			binary.NativeEndian.PutUint64(memory[int(n%64)*pageSize:], n)
			time.Sleep(100 * time.Millisecond)
		}
	}()
	ln, err := net.Listen("tcp", os.Args[1])
	if err != nil {
		return err
	}
	var ring uintptr
	for {
		conn, err := ln.Accept()
		if err != nil {
			return err
		}
		if ring != 0 {
			_, _, _ = unix.Syscall(unix.SYS_IO_DESTROY, ring, 0, 0)
			ring = 0
		}
		if _, err := os.Stat("/untracked"); err == nil {
			if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, 1, uintptr(unsafe.Pointer(&ring)), 0); errno != 0 {
				return errno
			}
		}
		if _, err := fmt.Fprintln(conn, check(memory)); err != nil {
			fmt.Fprintln(os.Stderr, "ballast:", err)
		}
		conn.Close()
	}
}

// content is different in every page.
func content(at int) uint64 { return uint64(at)*0x9e3779b97f4a7c15 + 1 }

func check(memory []byte) string {
	for at := 64 * pageSize; at < len(memory); at += pageSize {
		if got := binary.NativeEndian.Uint64(memory[at:]); got != content(at) {
			return fmt.Sprintf("at %#x is %#x", at, got)
		}
	}
	return "good"
}
