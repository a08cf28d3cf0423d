package main

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
)

// take creates up to limit kernel objects and prints how many it got. It holds them until its input ends.
func take(kind, limit string) error {
	most, err := strconv.Atoi(limit)
	if err != nil {
		return err
	}
	var next func(n int) error
	switch kind {
	case "instances":
		next = func(int) error { _, err := unix.InotifyInit(); return err }
	case "terminals":
		next = func(int) error { _, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY, 0); return err }
	case "watches":
		next, err = watches()
	default:
		next, err = flows(kind)
	}
	if err != nil {
		return err
	}
	n := 0
	for n < most && next(n) == nil {
		n++
	}
	fmt.Println(n)
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

// watches watches the same files from one inotify instance after another.
func watches() (func(int) error, error) {
	const files = 8192
	dir, err := os.MkdirTemp("", "watched")
	if err != nil {
		return nil, err
	}
	instance := -1
	return func(n int) (err error) {
		file := filepath.Join(dir, strconv.Itoa(n%files))
		if n < files {
			err = os.WriteFile(file, nil, 0o600)
		}
		if err == nil && n%files == 0 {
			instance, err = unix.InotifyInit()
		}
		if err == nil {
			_, err = unix.InotifyAddWatch(instance, file, unix.IN_MODIFY)
		}
		return err
	}, nil
}

// flows sends one datagram to each port of an address, from port 10000.
func flows(address string) (func(int) error, error) {
	c, err := net.ListenUDP("udp", nil)
	return func(n int) error {
		_, err := c.WriteToUDP([]byte{0}, &net.UDPAddr{IP: net.ParseIP(address), Port: 10000 + n})
		return err
	}, err
}
